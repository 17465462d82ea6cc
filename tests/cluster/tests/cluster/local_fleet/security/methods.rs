//! Calls every method that reflection lists, on every port, as callers who must be refused.

use std::collections::BTreeSet;

use prost::Message;
use prost_types::FileDescriptorProto;
use thermocline_client::Authenticated;
use thermocline_proto::v1::{self, admin_client::AdminClient, kv_client::KvClient};
use thermocline_security::authority::Authority;
use tonic::{Request, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

use super::*;

const CLIENT_PORT: u16 = 7400;
const PORTS: [u16; 3] = [CLIENT_PORT, 7401, 7403];
const DAY: Duration = Duration::from_hours(24);
/// The names of an Active node.
const ACTIVE: &str = "localhost active.role.localhost";

pub(super) fn channel(address: &str, credentials: &Credentials) -> Authenticated {
    let dialer = credentials.dialer(address).unwrap();
    dialer.authenticate(dialer.channel(Endpoint::from_shared(format!("http://{address}")).unwrap()))
}

async fn reflect(channel: &Authenticated, question: MessageRequest) -> MessageResponse {
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
    let mut client = ServerReflectionClient::new(channel.clone());
    let mut responses = client.server_reflection_info(tokio_stream::once(request)).await.unwrap().into_inner();
    responses.message().await.unwrap().unwrap().message_response.unwrap()
}

/// The paths of all methods but those of health and reflection.
async fn methods(channel: &Authenticated) -> BTreeSet<String> {
    let listed = reflect(channel, MessageRequest::ListServices(String::new())).await;
    let MessageResponse::ListServicesResponse(listed) = listed else { panic!("{listed:?}") };
    let mut paths = BTreeSet::new();
    for service in listed.service.into_iter().filter(|service| !service.name.starts_with("grpc.")) {
        let found = reflect(channel, MessageRequest::FileContainingSymbol(service.name)).await;
        let MessageResponse::FileDescriptorResponse(found) = found else { panic!("{found:?}") };
        let file = FileDescriptorProto::decode(found.file_descriptor_proto[0].as_slice()).unwrap();
        for service in &file.service {
            paths.extend(
                service.method.iter().map(|method| format!("/{}.{}/{}", file.package(), service.name(), method.name())),
            );
        }
    }
    paths
}

/// The first response of a call. On the wire, every kind of call looks like a stream.
async fn call<R: Message + Default + 'static>(
    channel: &Authenticated,
    path: &str,
    message: impl Message + 'static,
) -> tonic::Result<Option<R>> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let responses =
        client.server_streaming(Request::new(message), path.parse().unwrap(), ProstCodec::default()).await?;
    responses.into_inner().message().await
}

async fn status(channel: &Authenticated, path: &str, message: impl Message + 'static) -> Code {
    call::<()>(channel, path, message).await.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Calls a method for one key. `None` if its request names no key.
async fn status_for_key(
    channel: &Authenticated,
    path: &str,
    key: &'static [u8],
    header: v1::RequestHeader,
) -> Option<Code> {
    let (header, end, key) = (Some(header), [key, b"0"].concat().into(), bytes::Bytes::from(key));
    let gets = v1::BatchGetRequest { header: header.clone(), keys: vec![key.clone()], read: None };
    let delete = v1::Mutation { kind: Some(v1::mutation::Kind::Delete(v1::mutation::Delete { key: key.clone() })) };
    let write = v1::WriteRequest { header: header.clone(), mutations: vec![delete], ..Default::default() };
    Some(match path.strip_prefix("/thermocline.v1.")? {
        "Kv/Get" | "Records/Inspect" => status(channel, path, v1::GetRequest { header, key, read: None }).await,
        "Kv/BatchGet" => status(channel, path, gets).await,
        "Kv/Put" => status(channel, path, v1::PutRequest { header, key, ..Default::default() }).await,
        "Kv/Delete" => status(channel, path, v1::DeleteRequest { header, key, durability: 0 }).await,
        "Kv/Write" => status(channel, path, write).await,
        "Kv/Scan" => status(channel, path, v1::ScanRequest { header, start: key, end, ..Default::default() }).await,
        "Kv/Watch" => status(channel, path, v1::WatchRequest { start: key, end, ..Default::default() }).await,
        "Kv/WriteMany" => {
            let request = v1::WriteManyRequest { writes: vec![v1::TimedWrite { write: Some(write), within_ms: 0 }] };
            let response: v1::WriteManyResponse = call(channel, path, request).await.unwrap().unwrap();
            match &response.outcomes[0].outcome {
                Some(v1::write_outcome::Outcome::Refused(refusal)) => Code::from_i32(refusal.code.cast_signed()),
                _ => Code::Ok,
            }
        }
        "Reads/GetMany" => status(channel, path, v1::GetManyRequest { groups: vec![gets] }).await,
        "Records/WriteExpiring" => {
            status(channel, path, v1::WriteExpiringRequest { write: Some(write), expiry: None }).await
        }
        "Records/SetExpiry" => status(channel, path, v1::SetExpiryRequest { header, key, expiry: None }).await,
        "Records/DeleteRange" => status(channel, path, v1::DeleteRangeRequest { start: key, end, all: false }).await,
        "Transfer/Export" => {
            status(channel, path, v1::ExportRequest { header, start: key, end, omit_elements: false }).await
        }
        "Transfer/Import" => {
            let record = v1::TypedRecord { key, r#type: v1::ValueType::String.into(), ..Default::default() };
            status(channel, path, v1::ImportRequest { header, records: vec![record] }).await
        }
        "Admin/Explain" => status(channel, path, v1::ExplainRequest { key }).await,
        _ => return None,
    })
}

/// Credentials with a client certificate that is valid for a day from `issued`.
fn certified(fleet: &Fleet, authority: &Authority, names: &str, issued: Duration) -> Credentials {
    let certificates = authority.issue(&Vec::from_iter(names.split(' ').map(String::from)), issued, DAY).unwrap();
    let file = tempfile::tempdir_in(fleet.directory()).unwrap().keep().join("client.pem");
    std::fs::write(&file, certificates.chain + &certificates.key).unwrap();
    fleet.anonymous().with_certificate(&file, &file)
}

async fn strangers_are_refused(fleet: &Fleet, port: u16, paths: &BTreeSet<String>) {
    let read = |file| std::fs::read_to_string(fleet.secret_file(file)).unwrap();
    let ours = Authority::load(&read("demo-issuer/ca.crt"), &read("demo-issuer/ca.key"), now()).unwrap();
    let foreign = Authority::generate(now()).unwrap();
    let member = channel(&format!("{}:7401", fleet.address), &certified(fleet, &ours, ACTIVE, now()));
    assert_eq!(status(&member, "/thermocline.v1.Admin/ListMoves", ()).await, Code::Ok);
    let shared = certified(fleet, &ours, "localhost", now());
    for path in paths {
        // The node closes the connection after each refusal.
        let channel = channel(&format!("{}:{port}", fleet.address), &shared);
        assert_eq!(
            status(&channel, path, ()).await,
            Code::Unauthenticated,
            "a certificate without a role: {port}{path}"
        );
    }
    // The last column has the ports on which the TLS handshake must fail.
    for (who, credentials, rejecting) in [
        ("plaintext", Credentials::default(), &[][..]),
        ("a password in plaintext", Credentials::default().with_login("root", password("root")), &[]),
        ("no credentials", fleet.anonymous(), &PORTS[1..]),
        ("a wrong password", fleet.anonymous().with_login("root", "guess"), &PORTS[1..]),
        ("a certificate for another name", certified(fleet, &ours, "other", now()), &[]),
        ("a certificate with two roles", certified(fleet, &ours, &format!("{ACTIVE} edge.role.localhost"), now()), &[]),
        ("an expired certificate", certified(fleet, &ours, ACTIVE, now() - 2 * DAY), &PORTS),
        ("a foreign certificate", certified(fleet, &foreign, ACTIVE, now()), &PORTS),
    ] {
        let channel = channel(&format!("{}:{port}", fleet.address), &credentials);
        for path in paths {
            let refusal = call::<()>(&channel, path, ()).await.expect_err(&format!("{who}: {port}{path}"));
            let is_transport_error = std::error::Error::source(&refusal).is_some();
            let is_right =
                if rejecting.contains(&port) { is_transport_error } else { refusal.code() == Code::Unauthenticated };
            assert!(is_right, "{who}: {port}{path}: {refusal:?}");
        }
    }
}

/// An edge may call the data API of an Active node, and a validator nothing.
async fn roles_are_confined(fleet: &Fleet, paths: &BTreeSet<String>) {
    for (role, services) in [
        ("edge", &["v1.Kv/", "v1.Records/", "v1.RedisSessions/", "v1.Transfer/"][..]),
        ("validator", &["v1.ValidatorPeer/"]),
    ] {
        let [chain, key] = ["crt", "key"].map(|file| fleet.secret_file(&format!("demo-security-{role}/tls.{file}")));
        let credentials = fleet.anonymous().with_certificate(chain, key);
        for port in PORTS {
            let channel = channel(&format!("{}:{port}", fleet.address), &credentials);
            for path in paths.iter().filter(|path| !services.iter().any(|service| path.contains(service))) {
                assert_eq!(status(&channel, path, ()).await, Code::PermissionDenied, "{role}: {port}{path}");
            }
        }
    }
}

/// Two of the three nodes forward a request.
async fn users_are_confined(fleet: &Fleet, address: &str, paths: &BTreeSet<String>) {
    let [alice, root] = ["alice", "root"].map(|user| channel(address, &fleet.login(user)));
    let plain = v1::RequestHeader::default;
    for path in paths {
        // Only validators serve these. tests/cluster checks their keys.
        if path.ends_with(".Authority/Describe") || path.ends_with(".Authority/Read") {
            assert_eq!(status(&alice, path, ()).await, Code::Unimplemented, "{path}");
            continue;
        }
        let Some(own) = status_for_key(&alice, path, b"alice/key", plain()).await else {
            // These have no key to refuse. Their responses are filtered, but for the shard boundaries.
            let is_open = ["Kv/Route", "Admin/Status", "Admin/Heat"].iter().any(|open| path.ends_with(open));
            assert_eq!(
                status(&alice, path, ()).await,
                if is_open { Code::Ok } else { Code::PermissionDenied },
                "{path}"
            );
            continue;
        };
        assert_eq!(own, Code::Ok, "{path}");
        for (caller, key, header) in [
            (&alice, b"bob/key".as_slice(), plain()),
            (&alice, b"bob/key", v1::RequestHeader { forwarded: true, ..plain() }),
            (&root, b"\xff\xffkey", v1::RequestHeader { own_keys: true, ..plain() }),
        ] {
            assert_eq!(status_for_key(caller, path, key, header).await, Some(Code::PermissionDenied), "{path} {key:?}");
        }
    }
    let conditions =
        vec![v1::Condition { key: "bob/key".into(), expected: Some(v1::condition::Expected::Exists(true)) }];
    let probe = KvClient::new(alice).write(v1::WriteRequest { conditions, ..Default::default() }).await;
    assert_eq!(probe.unwrap_err().code(), Code::PermissionDenied, "a condition reveals whether a key exists");
}

/// Runs on one thread. hyper checks the connection again just after it has queued a request. If another thread has received the
/// GOAWAY that follows a refusal by then, hyper discards the response and the call fails with INTERNAL.
#[suite::slow]
#[tokio::test(flavor = "current_thread")]
async fn every_method_refuses_callers_without_the_right_credentials() {
    let fleet = Fleet::secured();
    let root = channel(&format!("{}:{CLIENT_PORT}", fleet.address), &fleet.login("root"));
    let paths = methods(&root).await;
    assert!(paths.contains("/thermocline.replica.v1.Replicas/Append") && paths.len() > 35, "{paths:?}");
    // Each refusal costs a new connection, so the ports are checked concurrently.
    let [kv, admin, peer] = PORTS.map(|port| Box::pin(strangers_are_refused(&fleet, port, &paths)));
    tokio::join!(kv, admin, peer);
    roles_are_confined(&fleet, &paths).await;
    for node in fleet.endpoints().unwrap().nodes() {
        users_are_confined(&fleet, &node.kv, &paths).await;
    }

    let mut admin = AdminClient::new(root);
    let request = |path: &PathBuf| v1::CheckpointRequest { folder: path.to_str().unwrap().to_owned() };
    let (outside, inside) =
        (fleet.directory().join("outside"), fleet.layout().node("main-0").join("root/checkpoints/one"));
    assert_eq!(admin.checkpoint(request(&outside)).await.unwrap_err().code(), Code::PermissionDenied);
    admin.checkpoint(request(&inside)).await.unwrap();
    assert_eq!((outside.exists(), inside.exists()), (false, true));
}
