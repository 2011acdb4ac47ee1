//! Images of the connected node, and the filters of their lists.

use regex::Regex;
use weft_client::{Client, Error, call};
use weft_docker_types::{
    filter::Filters, protobuf::ProtoTimestamp, text::escape::what, values::boolean,
};
use weft_image::{config::ImageConfig, name::ImageName, platform::Platform};
use weft_proto::v1;

use crate::invalid_filter;

const KEYS: [&str; 5] = ["before", "dangling", "label", "reference", "since"];

pub async fn all(client: &Client, what: &str) -> Result<Vec<v1::Image>, Error> {
    Ok(call!(client, what, images.list(v1::ListImagesRequest {}))?.images)
}

/// Returns an image with its config in JSON.
pub async fn get(client: &Client, what: &str, name: &str) -> Result<(v1::Image, String), Error> {
    let answer = lookup(client, what, name).await?;
    Ok((answer.image.unwrap_or_default(), answer.config))
}

pub async fn lookup(
    client: &Client,
    what: &str,
    name: &str,
) -> Result<v1::GetImageResponse, Error> {
    call!(client, what, images.get(v1::GetImageRequest { image: name.to_owned() }))
}

pub fn parse_config(what: &str, config: &str) -> Result<ImageConfig, Error> {
    weft_image::json::from_slice(config.as_bytes())
        .map_err(|error| Error::refused(what, format!("invalid image config: {error}")))
}

/// Returns the platform of the node's image if it is not the wanted one.
pub async fn other_platform(client: &Client, image: &str, wanted: &str) -> Option<Platform> {
    let wanted: Platform = wanted.parse().ok()?;
    let request = v1::GetImageRequest { image: image.to_owned() };
    // Without an answer, creating the container gives the reason.
    let config = client.images().get(request).await.ok()?.into_inner().config;
    let config: ImageConfig = weft_image::json::from_slice(config.as_bytes()).ok()?;
    let found = config.platform();
    (!wanted.is_met_by(&found)).then_some(found)
}

pub async fn selected(
    client: &Client,
    given: &[(String, String)],
) -> Result<Vec<v1::Image>, Error> {
    let filters = Filters::new(given, &KEYS).map_err(invalid_filter)?;
    filters.check("dangling", boolean).map_err(invalid_filter)?;
    filters.check("reference", pattern).map_err(invalid_filter)?;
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

async fn created_of(client: &Client, name: Option<&str>) -> Result<Option<(i64, i32)>, Error> {
    let Some(name) = name else { return Ok(None) };
    let (image, _) = get(client, &what("images", name), name).await?;
    Ok(Some(time(image.created.as_ref())))
}

/// Returns the images with all labels of the filters. Only their configs have them.
async fn with_labels(
    client: &Client,
    images: Vec<v1::Image>,
    filters: &Filters,
) -> Result<Vec<v1::Image>, Error> {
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
