//! Compiles the protobuf schema in Rust, so that no `protoc` is needed.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message;

const FILES: &[&str] = &[
    "weft/v1/types.proto",
    "weft/v1/trace.proto",
    "weft/v1/device.proto",
    "weft/v1/fault.proto",
    "weft/v1/fault_sync.proto",
    "weft/v1/api.proto",
    "weft/v1/stack.proto",
    "weft/v1/schedule.proto",
    "weft/v1/service_actions.proto",
    "weft/v1/container.proto",
    "weft/v1/image.proto",
    "weft/v1/volume_backup.proto",
    "weft/v1/service_image.proto",
    "weft/v1/internal.proto",
    "weft/v1/address.proto",
    "weft/v1/callback.proto",
    "weft/v1/port_forward.proto",
    "weft/v1/secret.proto",
    "weft/v1/policy.proto",
    "weft/v1/route.proto",
    "weft/v1/binding.proto",
    "weft/v1/volume_move.proto",
    "weft/v1/plugin.proto",
    "weft/v1/team.proto",
    "weft/v1/flow.proto",
];

/// Messages with a secret, a token, a key or a password, whose `Debug` output must not reach a log.
const PRIVATE: &str = "AddAlertRequest AddUserResponse UserLoginRequest AdoptAddressRequest BackupResponse GreetRequest InitResponse \
    IssueCertificateRequest JoinRequest JoinTokenInfo JoinTokenRequest JoinTokenResponse \
    RegistryCredentials \
    RegistryLoginResponse RestoreRequest RotateRootRequest SecretSpec UnlockKeyResponse \
    UnlockRequest UpdateSecretRequest";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=weft");
    let descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    // The reflection service sends this descriptor set to clients.
    fs::write(out.join("weft.v1.bin"), descriptors.encode_to_vec())?;
    // Ordered maps: a message that is decoded and encoded again has the same bytes.
    let builder = tonic_prost_build::configure().btree_map(".");
    let builder = builder.bytes(".weft.v1.RaftCallRequest").bytes(".weft.v1.RaftCallResponse");
    let private = PRIVATE.split_whitespace().map(|message| format!(".weft.v1.{message}"));
    builder.skip_debug(private).compile_fds(descriptors)?;
    Ok(())
}
