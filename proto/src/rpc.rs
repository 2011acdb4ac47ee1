//! The shared code of the generated clients and servers.
//!
//! By itself, tonic compiles its framing and the codecs of the messages again for each method, in
//! each crate that calls or serves it. Here unary calls give it boxed messages and take bytes from
//! it, so they all share one copy.

use std::marker::PhantomData;

use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use prost::bytes::{Buf as _, Bytes};
use tonic::{
    Request, Response, Status,
    body::Body,
    client::{self, GrpcService},
    codec::{self, DecodeBuf, EncodeBuf},
    codegen::{Body as HttpBody, StdError},
    server::{self, UnaryService},
};

pub trait Encode: Send + Sync + 'static {
    fn write(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError>;
}

impl Encode for Box<dyn Encode> {
    fn write(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError> {
        self.as_ref().write(buffer)
    }
}

pub trait Decode: Sized + Send + 'static {
    fn read(bytes: Bytes) -> Result<Self, prost::DecodeError>;
}

impl Decode for Bytes {
    fn read(bytes: Bytes) -> Result<Self, prost::DecodeError> {
        Ok(bytes)
    }
}

/// Implements both traits. A blanket implementation would be compiled in each crate that uses it.
macro_rules! payload {
    ($message:ty) => {
        impl $crate::rpc::Encode for $message {
            fn write(
                &self,
                buffer: &mut tonic::codec::EncodeBuf<'_>,
            ) -> Result<(), prost::EncodeError> {
                prost::Message::encode(self, buffer)
            }
        }

        impl $crate::rpc::Decode for $message {
            fn read(bytes: prost::bytes::Bytes) -> Result<Self, prost::DecodeError> {
                prost::Message::decode(bytes)
            }
        }
    };
}
pub(crate) use payload;

/// gRPC prescribes this code for a message that cannot be parsed.
fn malformed(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Sends messages of type `E`, and receives those of type `D`.
pub struct Codec<E, D>(PhantomData<(E, D)>);

type SharedCodec = Codec<Box<dyn Encode>, Bytes>;

impl<E, D> Default for Codec<E, D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E: Encode, D: Decode> codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<E: Encode, D> codec::Encoder for Codec<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, message: E, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.write(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<E, D: Decode> codec::Decoder for Codec<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        D::read(buffer.copy_to_bytes(buffer.remaining())).map(Some).map_err(malformed)
    }
}

fn boxed(message: impl Encode) -> Box<dyn Encode> {
    Box::new(message)
}

/// Takes the place of [`client::Grpc::unary`].
pub async fn call<T, D: Decode>(
    grpc: &mut client::Grpc<T>,
    request: Request<impl Encode>,
    path: PathAndQuery,
    codec: SharedCodec,
) -> Result<Response<D>, Status>
where
    T: GrpcService<Body, ResponseBody: HttpBody<Error: Into<StdError>> + Send + 'static>,
{
    let response = Box::pin(grpc.unary(request.map(boxed), path, codec)).await?;
    let (metadata, bytes, extensions) = response.into_parts();
    match D::read(bytes) {
        Ok(message) => Ok(Response::from_parts(metadata, message, extensions)),
        Err(error) => Err(malformed(error)),
    }
}

/// Takes the place of [`server::Grpc::unary`].
pub fn serve<D: Decode>(
    grpc: &mut server::Grpc<SharedCodec>,
    mut method: impl UnaryService<D, Response: Encode, Future: Send + 'static> + Send + 'static,
    request: http::Request<impl HttpBody<Error: Into<StdError> + Send> + Send + 'static>,
) -> BoxFuture<'_, http::Response<Body>> {
    let handler = Handler(Box::new(move |request| {
        let (metadata, extensions, bytes) = request.into_parts();
        let handling = match D::read(bytes) {
            Ok(message) => method.call(Request::from_parts(metadata, extensions, message)),
            Err(error) => return Box::pin(std::future::ready(Err(malformed(error)))),
        };
        Box::pin(async move { Ok(handling.await?.map(boxed)) })
    }));
    Box::pin(grpc.unary(handler, request))
}

type Handling = BoxFuture<'static, Result<Response<Box<dyn Encode>>, Status>>;

struct Handler(Box<dyn FnMut(Request<Bytes>) -> Handling + Send>);

impl UnaryService<Bytes> for Handler {
    type Response = Box<dyn Encode>;
    type Future = Handling;

    fn call(&mut self, request: Request<Bytes>) -> Handling {
        (self.0)(request)
    }
}
