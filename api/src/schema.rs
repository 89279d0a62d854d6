//! Checks that `schema.json` matches the types. The web page's TypeScript types are generated from that file.

use crate::*;
use schemars::generate::SchemaSettings;

/// Returns the JSON Schema of the types that the web page uses.
fn schema() -> String {
    let mut generator = SchemaSettings::draft07().for_serialize().into_generator();
    let roots = [
        generator.subschema_for::<Cardinality>(),
        generator.subschema_for::<ClusterStatus>(),
        generator.subschema_for::<Events>(),
        generator.subschema_for::<ExplainedPart>(),
        generator.subschema_for::<JobAnswer>(),
        generator.subschema_for::<Namespace>(),
        generator.subschema_for::<NamespaceChanges>(),
        generator.subschema_for::<NamespaceUsage>(),
        generator.subschema_for::<NodeStatus>(),
        generator.subschema_for::<OperationRequest>(),
        generator.subschema_for::<Placement>(),
        generator.subschema_for::<PlanAnswer>(),
        generator.subschema_for::<Problems>(),
        generator.subschema_for::<Queries>(),
        generator.subschema_for::<Tenancy>(),
        generator.subschema_for::<Throttle>(),
        generator.subschema_for::<Usage>(),
        generator.subschema_for::<User>(),
    ];
    let schema = serde_json::json!({ "anyOf": roots, "definitions": generator.take_definitions(true) });
    format!("{schema:#}\n")
}

#[test]
fn the_checked_in_schema_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/schema.json");
    if std::env::var_os("WRITE_SCHEMA").is_some() {
        std::fs::write(path, schema()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == schema(),
        "the types have changed; run `cargo xtask ui`"
    );
}
