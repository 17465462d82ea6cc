//! The outline of compiled `.proto` files: services, methods, messages, fields and enum values.

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet, ServiceDescriptorProto,
    field_descriptor_proto::Label,
};

use crate::Outline;

pub fn outline(files: &FileDescriptorSet) -> Outline {
    let mut outline = Outline::default();
    for file in &files.file {
        let package = file.package();
        file.service.iter().for_each(|one| service(&mut outline, package, one));
        file.message_type.iter().for_each(|one| message(&mut outline, package, one));
        file.enum_type.iter().for_each(|one| enumeration(&mut outline, package, one));
    }
    outline
}

fn service(outline: &mut Outline, package: &str, service: &ServiceDescriptorProto) {
    let side = |streams: bool, name: &str| format!("{}{}", if streams { "stream " } else { "" }, absolute(name));
    for method in &service.method {
        let request = side(method.client_streaming(), method.input_type());
        let response = side(method.server_streaming(), method.output_type());
        let subject = format!("{package}.{}/{}", service.name(), method.name());
        outline.add(&subject, "rpc", format!("({request}) returns ({response})"));
    }
}

fn message(outline: &mut Outline, scope: &str, descriptor: &DescriptorProto) {
    let name = format!("{scope}.{}", descriptor.name());
    outline.add(&name, "is", "message");
    for field in &descriptor.field {
        outline.add(&format!("{name}.{}", field.name()), "field", declaration(descriptor, field));
    }
    // A released peer may still send a reserved number, so no field may take it.
    for range in &descriptor.reserved_range {
        outline.add(&name, "reserves", format!("{} to {}", range.start(), range.end() - 1));
    }
    descriptor.nested_type.iter().for_each(|nested| message(outline, &name, nested));
    descriptor.enum_type.iter().for_each(|nested| enumeration(outline, &name, nested));
}

fn declaration(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let oneof = field.oneof_index.and_then(|index| message.oneof_decl.get(usize::try_from(index).ok()?));
    let label = match (field.label(), oneof) {
        _ if field.proto3_optional() => "optional ".to_owned(),
        (_, Some(oneof)) => format!("oneof {} ", oneof.name()),
        (Label::Repeated, None) => "repeated ".to_owned(),
        (Label::Required, None) => "required ".to_owned(),
        (Label::Optional, None) => String::new(),
    };
    let kind = match &field.type_name {
        Some(name) => absolute(name).to_owned(),
        None => format!("{:?}", field.r#type()).to_lowercase(),
    };
    format!("{} {label}{kind}", field.number())
}

fn enumeration(outline: &mut Outline, scope: &str, descriptor: &EnumDescriptorProto) {
    for value in &descriptor.value {
        outline.add(&format!("{scope}.{}.{}", descriptor.name(), value.name()), "number", value.number());
    }
}

fn absolute(name: &str) -> &str {
    name.trim_start_matches('.')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::breaks_of_edit;

    const SOURCE: &str = r#"syntax = "proto3"; package p;
        service Kv { rpc Get(Key) returns (Key); }
        // A key.
        message Key { bytes key = 1; oneof when { uint64 at = 3; } reserved 2; }
        enum Mode { NONE = 0; SYNC = 1; }"#;

    fn breaks(from: &str, to: &str) -> Vec<String> {
        let extract = |source: &str| {
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join("p.proto"), source).unwrap();
            outline(&protox::compile(["p.proto"], [directory.path()]).unwrap())
        };
        breaks_of_edit(extract, SOURCE, from, to)
    }

    #[test]
    fn removals_are_found() {
        assert_eq!(breaks("bytes key = 1;", ""), ["p.Key.key | removed"]);
        assert_eq!(breaks("rpc Get", "rpc Read"), ["p.Kv/Get | removed"]);
        assert_eq!(breaks("SYNC = 1;", ""), ["p.Mode.SYNC | removed"]);
    }

    #[test]
    fn changes_are_found() {
        assert_eq!(breaks("key = 1", "key = 4"), ["p.Key.key | field [1 bytes] -> [4 bytes]"]);
        for (from, to) in [
            ("bytes key", "string key"),
            ("bytes key", "repeated bytes key"),
            ("bytes key", "optional bytes key"),
            ("oneof when { uint64 at = 3; }", "uint64 at = 3;"),
            ("reserved 2;", "bool reused = 2;"),
            ("returns (Key)", "returns (stream Key)"),
            ("SYNC = 1", "SYNC = 2"),
        ] {
            assert_eq!(breaks(from, to).len(), 1, "{to}");
        }
    }

    #[test]
    fn additions_and_new_comments_pass() {
        for (from, to) in [
            ("reserved 2;", "reserved 2; optional bool more = 9;"),
            ("SYNC = 1;", "SYNC = 1; WAL = 2;"),
            ("rpc Get", "rpc Put(Key) returns (Key); rpc Get"),
            ("A key.", "The key of a record."),
        ] {
            assert_eq!(breaks(from, to), [""; 0], "{to}");
        }
    }
}
