//! Namespaces and devices as members of networks.

use weft_client::{Client, Error, call, request_id};
use weft_proto::v1;

const LABEL_MAX: usize = 63;

/// Converts the name of a device or of another runtime's container to one that a member may have.
pub fn label(name: &str) -> String {
    let valid = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' };
    name.chars().skip_while(|c| !c.is_ascii_alphanumeric()).map(valid).take(LABEL_MAX).collect()
}

pub async fn create(
    client: &Client,
    what: &str,
    mut request: v1::AttachRequest,
) -> Result<v1::Attachment, Error> {
    request.request_id = request_id();
    Ok(call!(client, what, attachments.attach(request))?.attachment.unwrap_or_default())
}

pub async fn all(client: &Client) -> Result<Vec<v1::Attachment>, Error> {
    Ok(call!(client, "attach ls", attachments.list(v1::ListAttachmentsRequest {}))?.attachments)
}

/// Removes an attachment by name or ID.
pub async fn remove(client: &Client, name: &str) -> Result<(), tonic::Status> {
    let request = v1::DetachRequest { attachment: name.to_owned(), request_id: request_id() };
    client.attachments().detach(request).await.map(drop)
}
