//! Pushes of images to registries.

use std::sync::Arc;

use tokio::sync::mpsc;
use weft_image::{
    auth::Credentials,
    name::ImageName,
    push::{self, PushEvent, Pushed},
};

use super::{Error, Images};

/// News of a push; the result comes last.
#[derive(Debug)]
pub enum PushUpdate {
    Layer(PushEvent),
    Done(Result<Pushed, Error>),
}

/// A push, which is cancelled when this is dropped.
pub type PushHandle = mpsc::UnboundedReceiver<PushUpdate>;

impl Images {
    /// Pushes the image of this name.
    pub fn push(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
    ) -> Result<PushHandle, Error> {
        let id = self.resolve(&name.to_string())?;
        let repository = self.client.repository(name, credentials)?;
        let store = Arc::clone(&self.store);
        // Reports are rare and short, so that a slow client needs no limit.
        let (news, receiver) = mpsc::unbounded_channel();
        self.background.handle()?.spawn(async move {
            // Fails if the caller has disconnected.
            let report = |event| drop(news.send(PushUpdate::Layer(event)));
            let result = tokio::select! {
                result = push::push(&repository, &store, &id, &report) => result,
                () = news.closed() => return,
            };
            let _ = news.send(PushUpdate::Done(result.map_err(Error::from)));
        });
        Ok(receiver)
    }
}
