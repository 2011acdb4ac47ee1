//! `Debug` for the messages that carry a token, key or password, which shows none of their fields.
//! The build script lists the same messages.

use std::fmt;

use crate::v1;

macro_rules! without_fields {
    ($($message:ident),* $(,)?) => {$(
        impl fmt::Debug for v1::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message)).finish_non_exhaustive()
            }
        }
    )*};
}

without_fields! {
    AdoptAddressRequest, BackupResponse, GreetRequest, InitResponse, IssueCertificateRequest,
    JoinRequest, JoinTokenInfo, JoinTokenRequest, JoinTokenResponse, RegistryCredentials,
    RegistryLoginResponse, RestoreRequest, RotateRootRequest, UnlockKeyResponse, UnlockRequest,
}
