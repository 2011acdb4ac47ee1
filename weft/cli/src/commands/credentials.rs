//! `weft cluster credentials`

use weft_client::{Client, call};
use weft_docker_types::{
    filter::Filters,
    row::{Columns, Row},
    text::time,
};
use weft_proto::v1;

use super::{Context, style};
use crate::{args::ListArgs, error::Result, output::list};

const WHAT: &str = "cluster credentials";
const COLUMNS: Columns = Columns {
    shown: &[
        ("Kind", "KIND"),
        ("Holder", "HOLDER"),
        ("Validity", "VALIDITY"),
        ("Expires", "EXPIRES"),
        ("Revocation", "REVOKE WITH"),
    ],
    more: &[("Renewal", "RENEW WITH")],
    id: "Holder",
};

pub(super) async fn list(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["holder", "kind", "validity"])?;
    let mut all =
        call!(client, WHAT, users.list_credentials(v1::ListCredentialsRequest {}))?.credentials;
    all.retain(|credential| {
        filters.prefix_of("holder", &credential.holder)
            && filters.word("kind", &credential.kind)
            && filters.word("validity", &credential.validity)
    });
    list::print(COLUMNS, &Vec::from_iter(all.into_iter().map(row)), style(args), context.out)
}

fn row(credential: v1::Credential) -> Row {
    Row::new([
        ("Kind", credential.kind),
        ("Holder", credential.holder),
        ("Validity", credential.validity),
        ("Expires", time::local(credential.expires_at.as_ref())),
        ("Revocation", credential.revocation),
        ("Renewal", credential.renewal),
    ])
}
