//! `AlertService`.

use std::sync::Arc;

use tonic::{Code, Request, Response, Status};
use weft_manager_controller::ids::IdSource;
use weft_model::{
    Command, State,
    secret::{SecretData, SecretKind},
    spec::{Field, Invalid, check_name},
    team::{AlertFormat, AlertProgress, AlertReceiver},
};
use weft_proto::{
    convert::status::{hinted, invalid, refused},
    v1::{self, alert_service_server::AlertService},
};

use super::{Answer, Api};
use crate::{
    https::webhook::{self, Entry},
    resolve,
    shared::named,
};

const FORMATS: [(&str, AlertFormat); 4] = [
    ("json", AlertFormat::Json),
    ("slack", AlertFormat::Slack),
    ("text", AlertFormat::Text),
    ("heartbeat", AlertFormat::Heartbeat),
];

pub(super) fn to_wire(receiver: &AlertReceiver) -> v1::Alert {
    v1::Alert {
        name: receiver.name.clone(),
        host: webhook::url(receiver.url.bytes())
            .and_then(|it| it.host().map(str::to_owned))
            .unwrap_or_default(),
        format: FORMATS.iter().filter(|it| it.1 == receiver.format).map(|it| it.0).collect(),
        open: receiver.progress.open.values().map(|(_, text)| text.clone()).collect(),
        error: receiver.progress.error.clone(),
    }
}

fn url_of(bytes: &[u8]) -> Result<SecretData, Status> {
    let refusal = |why: &str| invalid(&Invalid::new(Field::AlertUrl, "", why));
    let text = weft_proto::text::decode(bytes).map_err(|error| refusal(&error.to_string()))?;
    let url = text.trim_ascii().as_bytes();
    webhook::url(url).ok_or_else(|| {
        refusal(
            "expected https://HOST/PATH or http://HOST/PATH, with no port or one from 1 to 65535",
        )
    })?;
    Ok(url.to_vec().into())
}

/// Returns a key without what an editor adds around it. It may be binary, so it is not decoded.
fn key_of(bytes: &[u8]) -> SecretData {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii().to_vec().into()
}

#[tonic::async_trait]
impl AlertService for Api {
    async fn add(&self, request: Request<v1::AddAlertRequest>) -> Answer<v1::AddAlertResponse> {
        let (manager, request) = (self.manager()?, request.into_inner());
        check_name(Field::TeamName, &request.name).map_err(|error| invalid(&error))?;
        let format = FORMATS
            .iter()
            .find(|it| request.format.is_empty() || it.0.eq_ignore_ascii_case(&request.format));
        let format = format
            .ok_or_else(|| {
                invalid(&Invalid::new(
                    Field::AlertFormat,
                    &request.format,
                    "must be json, slack or text",
                ))
            })?
            .1;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let secret = |name: &str| {
                let find = || resolve::secret(state, SecretKind::Secret, name);
                (!name.is_empty()).then(|| find().map(|it| it.data.clone())).transpose()
            };
            let url = secret(&request.url_secret)?;
            let url = url_of(url.as_ref().map_or(request.url.as_bytes(), SecretData::bytes))?;
            let key = secret(&request.sign_secret)?.map(|it| key_of(it.bytes()));
            let (name, created) = (request.name.clone(), manager.core.clock.now());
            Ok(Command::AddAlert {
                receiver: Arc::new(AlertReceiver {
                    name,
                    created,
                    url,
                    format,
                    key,
                    progress: AlertProgress::default(),
                }),
            })
        };
        manager.decide(named(&request)?, choice).await?;
        Ok(Response::new(v1::AddAlertResponse {}))
    }

    async fn list(&self, _: Request<v1::ListAlertsRequest>) -> Answer<v1::ListAlertsResponse> {
        let alerts = self.manager()?.current().await?.alerts().map(|it| to_wire(it)).collect();
        Ok(Response::new(v1::ListAlertsResponse { alerts }))
    }

    async fn test(&self, request: Request<v1::TestAlertRequest>) -> Answer<v1::TestAlertResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let receiver = state.alert(&request.get_ref().name).map_err(|error| refused(&error))?;
        let (subject, text) =
            (format!("alert {}", receiver.name), "Weft reaches this receiver".to_owned());
        let entry =
            Entry { id: "test".to_owned(), status: "test", subject, text, ..Entry::default() };
        let entries = Vec::from_iter((receiver.format != AlertFormat::Heartbeat).then_some(entry));
        let sent = webhook::send(receiver, &manager.cluster().to_string(), &entries).await;
        sent.map_err(|why| {
            hinted(
                Code::FailedPrecondition,
                why,
                Some("check the URL, and that the managers reach it"),
            )
        })?;
        Ok(Response::new(v1::TestAlertResponse {}))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveAlertRequest>,
    ) -> Answer<v1::RemoveAlertResponse> {
        let request = request.into_inner();
        self.manager()?
            .decide(named(&request)?, |_, _| {
                Ok(Command::RemoveAlert { name: request.name.clone() })
            })
            .await?;
        Ok(Response::new(v1::RemoveAlertResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_text_and_key_is_bytes() {
        let url = url_of("\u{feff}https://a.test/hook\r\n".as_bytes()).unwrap();
        assert_eq!(url.bytes(), b"https://a.test/hook");
        let error = url_of(b"https://a.test/\xe4").unwrap_err();
        assert!(error.message().contains("line 1 is not UTF-8"), "{error}");
        assert_eq!(key_of(b"\xef\xbb\xbf\xff\0\xe4\r\n").bytes(), b"\xff\0\xe4");
    }
}
