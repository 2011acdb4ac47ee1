//! Messages to the receivers of alerts. Their URLs are secrets, and appear in no error.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Request, Uri, header};
use http_body_util::Full;
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde::Serialize;
use serde_json::json;
use weft_identity::seal::keyed_digest;
use weft_model::{
    error::chain,
    team::{AlertFormat, AlertReceiver},
};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Chat services refuse long messages.
const TEXT_MAX: usize = 1_500;

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Entry {
    /// The same for a problem, for its end, and for a repetition of either.
    pub id: String,
    /// `problem`, `resolved` or `test`.
    pub status: &'static str,
    pub subject: String,
    pub cause: String,
    pub severity: &'static str,
    pub text: String,
    pub hint: String,
}

pub(crate) fn url(bytes: &[u8]) -> Option<Uri> {
    Uri::try_from(bytes).ok().filter(|it| {
        matches!(it.scheme_str(), Some("http" | "https"))
            && it.host().is_some_and(|it| !it.is_empty())
            && has_valid_port(it)
    })
}

/// The client would take the default in place of a port that it cannot read.
fn has_valid_port(url: &Uri) -> bool {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    let port = authority.rsplit(['@', ']']).next().and_then(|rest| rest.split_once(':'));
    port.is_none_or(|(_, port)| port.is_empty() || port.parse::<std::num::NonZeroU16>().is_ok())
}

/// The output of a task must not mention a channel or make a link. Mattermost ignores `mrkdwn`, so
/// the text is sent as code.
fn for_chat(cluster: &str, text: &str) -> String {
    let text =
        text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('`', "'");
    let text = format!("Weft cluster {cluster:.12}\n```\n{text}```");
    json!({ "text": text }).to_string()
}

fn text(entries: &[Entry]) -> String {
    let mut text = String::new();
    for (at, Entry { status, text: line, hint, .. }) in entries.iter().enumerate() {
        if text.len() > TEXT_MAX {
            return text + &format!("and {} more: weft top\n", entries.len() - at);
        }
        let hint = if hint.is_empty() { String::new() } else { format!(" ({hint:.150})") };
        text += &(format!("{status}: {line:.250}{hint}").replace(char::is_control, " ") + "\n");
    }
    text
}

/// Posts one message. A redirect is a failure.
pub(crate) async fn send(
    receiver: &AlertReceiver,
    cluster: &str,
    entries: &[Entry],
) -> Result<(), String> {
    let (url, text) = (url(receiver.url.bytes()).ok_or("the URL is invalid")?, text(entries));
    let (kind, body) = match receiver.format {
        AlertFormat::Json => (
            "application/json",
            json!({ "cluster": cluster, "text": text, "alerts": entries }).to_string(),
        ),
        AlertFormat::Slack => ("application/json", for_chat(cluster, &text)),
        AlertFormat::Text | AlertFormat::Heartbeat => ("text/plain; charset=utf-8", text),
    };
    let mut request = if receiver.format == AlertFormat::Heartbeat {
        Request::get(&url)
    } else {
        Request::post(&url).header(header::CONTENT_TYPE, kind)
    };
    request = request.header(header::USER_AGENT, concat!("weft/", env!("CARGO_PKG_VERSION")));
    if let Some((login, _)) = url.authority().and_then(|it| it.as_str().rsplit_once('@')) {
        request = request.header(
            header::AUTHORIZATION,
            format!(
                "Basic {}",
                STANDARD.encode(Vec::from_iter(percent_encoding::percent_decode_str(login)))
            ),
        );
    }
    if let Some(key) = &receiver.key {
        request = request.header(
            "x-weft-signature",
            format!(
                "sha256={}",
                keyed_digest(key.bytes(), body.as_bytes())
                    .map(|byte| format!("{byte:02x}"))
                    .concat()
            ),
        );
    }
    let request = request.body(Full::new(Bytes::from(body))).map_err(|error| error.to_string())?;
    let mut roots = rustls::RootCertStore::empty();
    let native = weft_proto::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
    roots.add_parsable_certificates(native.into_iter().flat_map(|found| found.certs));
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(super::tls_client().with_root_certificates(roots).with_no_client_auth());
    let client = Client::builder(TokioExecutor::new())
        .build(connector.https_or_http().enable_http1().build());
    match tokio::time::timeout(TIMEOUT, client.request(request)).await {
        Ok(Ok(answer)) if answer.status().is_success() => Ok(()),
        Ok(Ok(answer)) => Err(format!("the receiver answers {}", answer.status())),
        Ok(Err(error)) => Err(chain(&error)),
        Err(_) => Err(format!("no answer within {TIMEOUT:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_valid_or_absent() {
        for (place, is_valid) in [
            ("a:b@h", true),
            ("[::1]", true),
            ("[::1]:80", true),
            ("h:90000", false),
            ("h:9000x", false),
        ] {
            assert_eq!(url(format!("http://{place}/").as_bytes()).is_some(), is_valid, "{place}");
        }
    }

    #[test]
    fn output_cannot_leave_its_block_of_code() {
        assert_eq!(
            for_chat("c1", "``` @all <!here>\n"),
            r#"{"text":"Weft cluster c1\n```\n''' @all &lt;!here&gt;\n```"}"#
        );
    }
}
