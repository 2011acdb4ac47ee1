//! The files and commands of a guide. Only the image is made in another way than the guide says:
//! as a directory, which needs no registry.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use weft_tests::Output;

pub struct Guide(String);

impl Guide {
    pub fn read(path: &str) -> Self {
        Self(fs::read_to_string(repository().join(path)).expect("the guide exists"))
    }

    pub fn stack_file(&self) -> String {
        let image = image(block(&self.0, "dockerfile"));
        block(&self.0, "yaml").replace("build: .", &format!("image: {image}"))
    }

    /// Returns the commands of the first example.
    pub fn opening(&self) -> String {
        let commands = block(&self.0, "console").lines().filter_map(|line| line.strip_prefix("$ "));
        Vec::from_iter(commands).join("\n").replace(" --build", "")
    }

    /// Returns the commands below a heading.
    pub fn sequence(&self, heading: &str) -> &str {
        let (_, section) = self.0.split_once(&format!("\n## {heading}\n")).expect(heading);
        block(section, "sh")
    }
}

/// Returns the name of the image of a Dockerfile, which it builds unless it exists.
pub fn image(dockerfile: &str) -> String {
    let mut script = Command::new(repository().join("tests/tests/databases/image.sh"));
    script.arg(repository().join("target/lab")).arg(dockerfile);
    format!("rootfs:{}", Output::of(&mut script, &["image.sh"]).ok())
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_owned()
}

fn block<'a>(text: &'a str, language: &str) -> &'a str {
    let (_, rest) = text.split_once(&format!("```{language}\n")).expect(language);
    rest.split_once("```").expect("the block ends").0
}
