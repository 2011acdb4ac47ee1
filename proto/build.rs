//! Compiles the protobuf schema in Rust, so that no `protoc` is needed.

use std::{collections::BTreeSet, env, error::Error, fs, path::PathBuf};

use prost::Message;
use tonic_prost_build::FileDescriptorSet;

const FILES: &[&str] = &[
    "weft/v1/types.proto",
    "weft/v1/trace.proto",
    "weft/v1/device.proto",
    "weft/v1/fault.proto",
    "weft/v1/fault_sync.proto",
    "weft/v1/api.proto",
    "weft/v1/stack.proto",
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
    "weft/v1/problem.proto",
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
    let mut descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    // The reflection service sends this descriptor set to clients.
    fs::write(out.join("weft.v1.bin"), descriptors.encode_to_vec())?;
    // Ordered maps: a message that is decoded and encoded again has the same bytes.
    let builder = tonic_prost_build::configure().btree_map(".").codec_path("crate::rpc::Codec");
    let builder = builder.bytes(".weft.v1.RaftCallRequest").bytes(".weft.v1.RaftCallResponse");
    let private = PRIVATE.split_whitespace().map(|message| format!(".weft.v1.{message}"));
    builder.skip_debug(private).compile_fds(descriptors.clone())?;
    let generated = out.join("weft.v1.rs");
    fs::write(&generated, share_code(fs::read_to_string(&generated)?, &descriptors)?)?;
    // Commands decode the schema when they start, and most of it is comments and positions.
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    fs::write(out.join("weft.v1.bare.bin"), descriptors.encode_to_vec())?;
    Ok(())
}

/// Makes the generated clients and servers use `src/rpc.rs`. Their interface stays that of tonic.
fn share_code(mut code: String, descriptors: &FileDescriptorSet) -> Result<String, String> {
    for (generated, shared) in [
        ("self.inner.unary(", "crate::rpc::call(&mut self.inner, "),
        ("grpc.unary(", "crate::rpc::serve(&mut grpc, "),
    ] {
        if !code.contains(generated) {
            return Err(format!("tonic no longer generates `{generated}`"));
        }
        code = code.replace(generated, shared);
    }
    let services = descriptors.file.iter().flat_map(|file| &file.service);
    let messages: BTreeSet<_> = services
        .flat_map(|service| &service.method)
        .flat_map(|method| [method.input_type(), method.output_type()])
        .collect();
    for message in messages {
        code += &format!("crate::rpc::payload!({});\n", message.trim_start_matches(".weft.v1."));
    }
    Ok(code)
}
