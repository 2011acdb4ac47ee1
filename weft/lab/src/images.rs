//! Brings images to a lab's nodes, which can reach no registry.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use crate::{
    error::{About as _, Result},
    file::Images,
    lab::Lab,
    process::{self, Helper},
};

impl Helper {
    /// Checks that the store of the machine's own daemon has an image.
    pub fn find_image(&self, name: &str) -> Result {
        process::output("image", Command::new(self.path()).args(["image", "inspect", "--", name]))
            .map(drop)
    }
}

/// Loads the images on every node. An archive takes precedence over the machine's store.
pub(crate) fn load(lab: &Lab, images: &Images) -> Result {
    if !images.names.is_empty() {
        let archive = lab.dir().join("images.tar");
        let mut save = Command::new(lab.helper.path());
        save.arg("save").args(&images.names);
        process::output("images", save.stdout(File::create(&archive).about(archive.display())?))?;
        load_archive(lab, &archive)?;
        fs::remove_file(&archive).about(archive.display())?;
    }
    images.archives.iter().try_for_each(|archive| load_archive(lab, archive))
}

fn load_archive(lab: &Lab, archive: &Path) -> Result {
    let what = archive.display().to_string();
    process::each(lab.nodes().filter(|node| node.plan.has_daemon()), |node| {
        process::output(&what, node.client().args(["load", "--input"]).arg(archive)).map(drop)
    })
}
