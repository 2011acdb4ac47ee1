//! Secrets and configs for containers of `weft run`. They are read from the managers at each start,
//! so that the node stores nothing.

use tonic::{Code, Status};
use weft_model::{
    secret::{SecretData, SecretUse},
    spec::{ContainerSpec, Invalid},
};
use weft_proto::{
    convert::{
        secret::kind,
        status::{hinted, invalid},
    },
    v1::GetSecretRequest,
};

use super::LocalEngine;

impl LocalEngine {
    /// Returns the newest contents of a container's secrets and configs.
    pub(super) async fn secrets(&self, spec: &ContainerSpec) -> Result<Vec<SecretData>, Status> {
        let mut contents = Vec::new();
        for usage in &spec.secrets {
            contents.push(self.secret(usage).await?);
        }
        Ok(contents)
    }

    async fn secret(&self, usage: &SecretUse) -> Result<SecretData, Status> {
        let field = usage.kind.field();
        let request =
            GetSecretRequest { kind: kind(usage.kind).into(), secret: usage.source.clone() };
        match self.backend.read_secret(&request).await {
            Ok(found) if found.template => {
                let reason = "is a template, which only services can use";
                Err(invalid(&Invalid::new(field, &usage.source, reason)))
            }
            Ok(found) => Ok(found.data.into()),
            Err(status) if status.code() == Code::PermissionDenied => {
                let message =
                    format!("{field} needs a manager: a worker gets only what its tasks use");
                let hint =
                    "run it on a manager, or as a job: weft service create --mode replicated-job";
                Err(hinted(Code::PermissionDenied, message, Some(hint)))
            }
            Err(status) => Err(status),
        }
    }
}
