//! `weft images` and its filters.

use regex::Regex;
use weft_image::name::ImageName;
use weft_proto::v1;

use super::{all, get, parse_config};
use crate::{
    args::{boolean::boolean, image::ImagesArgs},
    client::Client,
    commands::{Context, filter::Filters, style},
    docker::{self, Trunc},
    error::{CliError, what},
    output::list,
    protobuf::ProtoTimestamp,
};

const KEYS: [&str; 5] = ["before", "dangling", "label", "reference", "since"];

/// `weft images`
pub(super) async fn images(
    client: &Client,
    args: &ImagesArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let mut given = args.list.filters.clone();
    given.extend(args.name.iter().map(|name| ("reference".to_owned(), name.clone())));
    let images = selected(client, &given).await?;
    let format = args.list.format.as_deref().unwrap_or_default();
    let digests = args.digests || format.contains(".Digest");
    let (now, trunc) = ((context.now)(), Trunc::unless(args.list.no_trunc));
    let rows: Vec<_> =
        images.iter().flat_map(|image| docker::image::rows(image, now, trunc, digests)).collect();
    let columns = match args.digests {
        true => docker::image::COLUMNS_WITH_DIGESTS,
        false => docker::image::COLUMNS,
    };
    list::print(columns, &rows, style(&args.list), context.out)
}

/// Returns the images that match the filters.
pub async fn selected(
    client: &Client,
    given: &[(String, String)],
) -> Result<Vec<v1::Image>, CliError> {
    let filters = Filters::new(given, &KEYS)?;
    filters.check("dangling", boolean)?;
    filters.check("reference", pattern)?;
    let before = created_of(client, filters.last("before")).await?;
    let since = created_of(client, filters.last("since")).await?;
    let mut images = all(client, "images").await?;
    images.retain(|image| {
        let created = time(image.created.as_ref());
        // A pulled image keeps its digest when its tag moves.
        let dangling = image.tags.is_empty();
        before.is_none_or(|before| created < before)
            && since.is_none_or(|since| created > since)
            && filters.any("dangling", |value| boolean(value) == Ok(dangling))
    });
    if filters.last("reference").is_some() {
        // As in Docker, only the names that match are listed.
        let fits = |name: &String| filters.any("reference", |wanted| fits(wanted, name));
        for image in &mut images {
            image.tags.retain(fits);
            image.digests.retain(fits);
        }
        images.retain(|image| !(image.tags.is_empty() && image.digests.is_empty()));
    }
    if filters.last("label").is_some() {
        images = with_labels(client, images, &filters).await?;
    }
    // Newest first.
    images.sort_by_key(|image| std::cmp::Reverse(time(image.created.as_ref())));
    Ok(images)
}

fn time(time: Option<&ProtoTimestamp>) -> (i64, i32) {
    time.map_or((0, 0), |time| (time.seconds, time.nanos))
}

async fn created_of(client: &Client, name: Option<&str>) -> Result<Option<(i64, i32)>, CliError> {
    let Some(name) = name else { return Ok(None) };
    let (image, _) = get(client, &what("images", name), name).await?;
    Ok(Some(time(image.created.as_ref())))
}

/// Returns the images with all labels of the filters. Only their configs have them.
async fn with_labels(
    client: &Client,
    images: Vec<v1::Image>,
    filters: &Filters,
) -> Result<Vec<v1::Image>, CliError> {
    let mut fitting = Vec::new();
    for image in images {
        let (_, config) = get(client, "images", &image.id).await?;
        if filters.labels("label", &parse_config("images", &config)?.config.labels) {
            fitting.push(image);
        }
    }
    Ok(fitting)
}

/// Returns whether a complete name matches a pattern for its short form, or for that without tag
/// and digest.
fn fits(wanted: &str, name: &str) -> bool {
    let (Ok(pattern), Ok(name)) = (pattern(wanted), ImageName::parse(name)) else { return false };
    pattern.is_match(&name.familiar()) || pattern.is_match(&name.familiar_repository())
}

/// Converts a pattern with `*`, `?` and `[a-z]`, of which none matches a slash.
fn pattern(text: &str) -> Result<Regex, String> {
    // Users may give the registry of short names.
    let short = text.strip_prefix("docker.io/").unwrap_or(text);
    let short = short.strip_prefix("library/").unwrap_or(short);
    let mut out = "^".to_owned();
    let mut in_brackets = false;
    for c in short.chars() {
        match c {
            '[' | ']' => {
                in_brackets = c == '[';
                out.push(c);
            }
            c if in_brackets => out.push(c),
            '*' => out.push_str("[^/]*"),
            '?' => out.push_str("[^/]"),
            c => out.push_str(&regex::escape(&c.to_string())),
        }
    }
    out.push('$');
    Regex::new(&out).map_err(|_| "expected a name such as nginx or team/*:1.?".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_short_names() {
        for (wanted, name, matches) in [
            ("nginx", "docker.io/library/nginx:1.27", true),
            ("nginx:1.27", "docker.io/library/nginx:1.27", true),
            ("docker.io/library/nginx", "docker.io/library/nginx:1.27", true),
            ("nginx:1.2", "docker.io/library/nginx:1.27", false),
            ("ngin?:1.*", "docker.io/library/nginx:1.27", true),
            ("ng*", "docker.io/team/nginx:1.27", false),
            ("team/[a-n]*", "docker.io/team/nginx:1.27", true),
            ("reg.example:5000/*", "reg.example:5000/app:latest", true),
            ("regxexample:5000/*", "reg.example:5000/app:latest", false),
        ] {
            assert_eq!(fits(wanted, name), matches, "{wanted} {name}");
        }
        assert!(pattern("a[").is_err());
    }
}
