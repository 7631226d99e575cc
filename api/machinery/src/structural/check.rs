//! Checks that a definition's schema is structural and uses only supported keywords.

mod lists;

use fairlead_cel::Patterns;
use serde_json::{Value, json};

use super::{
    DEPTH_MAX, Kind, Path, RESOURCE_MEMBERS, Structural, is_deeper_than, items, members, too_deep,
};
use crate::status::FieldError;

const UNSUPPORTED: [&str; 7] = [
    "id",
    "$schema",
    "$ref",
    "additionalItems",
    "patternProperties",
    "definitions",
    "dependencies",
];

/// The keywords that describe structure, and what they must be inside a branch.
const NOT_IN_BRANCHES: [(&str, &str); 13] = [
    ("type", "empty"),
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    ("x-kubernetes-preserve-unknown-fields", "false"),
    ("x-kubernetes-embedded-resource", "false"),
    ("x-kubernetes-int-or-string", "false"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-list-type", "undefined"),
    ("x-kubernetes-map-type", "undefined"),
    ("x-kubernetes-validations", "empty"),
];

/// What a schema describes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// The position of a schema relative to `apiVersion`, `kind` and `metadata`.
#[derive(Clone, Copy, Default)]
struct Surroundings {
    is_metadata: bool,
    /// Why a default is forbidden here; empty if it is allowed.
    no_defaults: &'static str,
}

struct Checker {
    errors: Vec<FieldError>,
    patterns: Patterns,
}

/// Checks a normalised `openAPIV3Schema` at the path `field`, and compiles it if it is valid.
pub fn check(
    schema: &Value,
    field: &str,
    patterns: &Patterns,
) -> Result<Structural, Vec<FieldError>> {
    if is_deeper_than(schema, DEPTH_MAX) {
        return Err(vec![too_deep(field)]);
    }
    let path = Path::Root(field);
    let mut checker = Checker {
        errors: Vec::new(),
        patterns: patterns.clone(),
    };
    if schema["nullable"] == true {
        checker.forbid(&path, "nullable", "nullable cannot be true at the root");
    }
    checker.node(schema, Level::Root, Surroundings::default(), &path);
    if !checker.errors.is_empty() {
        checker.errors.sort_by_cached_key(FieldError::to_string);
        return Err(checker.errors);
    }
    let compiled = Structural::compile_with(schema, patterns);
    compiled.check_defaults(&path, false, &mut checker.errors);
    if checker.errors.is_empty() {
        checker.errors = super::rules::check(&compiled, &path, patterns);
    }
    if checker.errors.is_empty() {
        Ok(compiled)
    } else {
        Err(checker.errors)
    }
}

impl Checker {
    fn node(&mut self, schema: &Value, level: Level, around: Surroundings, path: &Path<'_>) {
        self.keywords(schema, path);
        self.node_type(schema, level, path);
        self.extensions(schema, around, path);
        self.lists(schema, path);
        self.branches(schema, Some((schema, path)), true, path);
        let is_resource = level == Level::Root || schema["x-kubernetes-embedded-resource"] == true;
        if is_resource {
            self.resource(schema, level, path);
        }

        let properties = Path::Field(path, "properties");
        for (name, property) in members(&schema["properties"]) {
            let mut around = around;
            if is_resource && RESOURCE_MEMBERS.contains(&name.as_str()) {
                around.is_metadata = true;
                around.no_defaults = match name.as_str() {
                    _ if level != Level::Root => around.no_defaults,
                    "apiVersion" => "in top-level apiVersion",
                    "kind" => "in top-level kind",
                    _ => "in top-level metadata",
                };
            }
            self.node(
                property,
                Level::Field,
                around,
                &Path::Key(&properties, name),
            );
        }
        if schema["items"].is_object() {
            self.node(
                &schema["items"],
                Level::Item,
                around,
                &Path::Field(path, "items"),
            );
        }
        let others = &schema["additionalProperties"];
        if !others.is_null() && *others != true && !schema["properties"].is_null() {
            let rule = "additionalProperties and properties are mutual exclusive";
            self.forbid(path, "additionalProperties", rule);
        }
        if others.is_object() {
            let mut around = around;
            if around.is_metadata {
                around.no_defaults = "inside additionalProperties applying to object metadata";
            }
            self.node(
                others,
                Level::Field,
                around,
                &Path::Field(path, "additionalProperties"),
            );
        }
    }

    /// The rules that hold inside branches too.
    fn keywords(&mut self, schema: &Value, path: &Path<'_>) {
        for keyword in UNSUPPORTED {
            if schema.get(keyword).is_some() {
                self.forbid(path, keyword, &format!("{keyword} is not supported"));
            }
        }
        if schema["uniqueItems"] == true {
            let rule =
                "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
            self.forbid(path, "uniqueItems", rule);
        }
        if schema["items"].is_array() {
            self.forbid(
                path,
                "items",
                "items must be a schema object and not an array",
            );
        }
        if let Some(Err(why)) = schema["pattern"]
            .as_str()
            .map(|text| self.patterns.compile(text))
        {
            let rule = format!("must be a valid regular expression, but isn't: {why}");
            self.refuse(schema, path, "pattern", &rule);
        }
    }

    fn node_type(&mut self, schema: &Value, level: Level, path: &Path<'_>) {
        let flag = |name: &str| schema[name] == true;
        let kind = schema["type"].as_str().unwrap_or_default();
        if !kind.is_empty() {
            self.one_of(schema, path, "type", &Kind::ALL.map(Kind::name));
        }
        if kind == "null" {
            let rule = "type cannot be set to null, use nullable as an alternative";
            self.forbid(path, "type", rule);
        }
        if kind == "array" && schema["items"].is_null() {
            self.refuse(schema, path, "items", "must be specified");
        }
        let may_be_untyped =
            flag("x-kubernetes-int-or-string") || flag("x-kubernetes-preserve-unknown-fields");
        let rule = match level {
            _ if flag("x-kubernetes-embedded-resource") && kind != "object" => {
                "must be object if x-kubernetes-embedded-resource is true"
            }
            Level::Root if !kind.is_empty() && kind != "object" => "must be object at the root",
            _ if !kind.is_empty() || may_be_untyped => return,
            Level::Root => "must not be empty at the root",
            Level::Item => "must not be empty for specified array items",
            Level::Field => "must not be empty for specified object fields",
        };
        self.refuse(schema, path, "type", rule);
    }

    fn extensions(&mut self, schema: &Value, around: Surroundings, path: &Path<'_>) {
        const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
        const EMBEDDED: &str = "x-kubernetes-embedded-resource";
        if schema[PRESERVE] == false {
            self.refuse(schema, path, PRESERVE, "must be true or undefined");
        }
        for keyword in [PRESERVE, EMBEDDED] {
            if schema[keyword] == true && schema["x-kubernetes-int-or-string"] == true {
                let rule = "must be false if x-kubernetes-int-or-string is true";
                self.refuse(schema, path, keyword, rule);
            }
        }
        if schema[EMBEDDED] == true && around.is_metadata {
            self.forbid(path, EMBEDDED, "must not be used inside of resource meta");
        }
        if schema[EMBEDDED] == true && schema[PRESERVE] != true && schema["properties"].is_null() {
            let rule = format!("must not be empty if {EMBEDDED} is true without {PRESERVE}");
            self.refuse(schema, path, "properties", &rule);
        }
        if !schema["default"].is_null() && !around.no_defaults.is_empty() {
            self.forbid(
                path,
                "default",
                &format!("must not be set {}", around.no_defaults),
            );
        }
    }

    /// The root or an embedded resource must agree with the members that it implies.
    fn resource(&mut self, schema: &Value, level: Level, path: &Path<'_>) {
        if !schema["additionalProperties"].is_null() {
            let rule = match level {
                Level::Root => "must not be used at the root",
                _ => "must not be used if x-kubernetes-embedded-resource is set",
            };
            self.forbid(path, "additionalProperties", rule);
        }
        let properties = Path::Field(path, "properties");
        for (name, kind) in RESOURCE_MEMBERS
            .into_iter()
            .zip(["string", "string", "object"])
        {
            if let Some(property) = schema["properties"].get(name)
                && property["type"] != kind
            {
                let at = Path::Key(&properties, name);
                self.refuse(property, &at, "type", &format!("must be {kind}"));
            }
        }
        let is_allowed = |(keyword, value): (&String, &Value)| match keyword.as_str() {
            "properties" => {
                members(value).all(|(name, _)| name == "name" || name == "generateName")
            }
            keyword => keyword == "type" || keyword == "default",
        };
        if level == Level::Root && !members(&schema["properties"]["metadata"]).all(is_allowed) {
            let rule = "must not specify anything other than name and generateName, but metadata is \
                        implicitly specified";
            self.forbid(path, "properties[metadata]", rule);
        }
    }

    /// Checks the branches of `schema`. `outer` is the node that gives their value its structure, and its path.
    /// With `may_choose_type`, `anyOf` may spell out the two types of an int-or-string.
    fn branches(
        &mut self,
        schema: &Value,
        outer: Option<(&Value, &Path<'_>)>,
        may_choose_type: bool,
        path: &Path<'_>,
    ) {
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let Some(branches) = schema.get(keyword) else {
                continue;
            };
            if may_choose_type && keyword == "anyOf" && *branches == int_or_string() {
                continue;
            }
            let list = Path::Field(path, keyword);
            for (index, branch) in items(branches).iter().enumerate() {
                let may_choose_type = may_choose_type && keyword == "allOf" && index == 0;
                self.branch(branch, outer, may_choose_type, &Path::Index(&list, index));
            }
        }
        if let Some(branch) = schema.get("not") {
            self.branch(branch, outer, false, &Path::Field(path, "not"));
        }
    }

    fn branch(
        &mut self,
        schema: &Value,
        outer: Option<(&Value, &Path<'_>)>,
        may_choose_type: bool,
        path: &Path<'_>,
    ) {
        self.keywords(schema, path);
        for (keyword, state) in NOT_IN_BRANCHES {
            if schema.get(keyword).is_some() {
                self.forbid(path, keyword, &format!("must be {state} to be structural"));
            }
        }
        if schema["properties"].get("metadata").is_some() {
            let rule = "must not be specified in a nested context";
            self.forbid(path, "properties[metadata]", rule);
        }
        self.branches(schema, outer, may_choose_type, path);

        // Upstream demands a counterpart outside the branch only for the branches of the root.
        let outer = outer.filter(|(_, at)| matches!(at, Path::Root(_)));
        let named = members(&schema["properties"]).map(|(name, child)| {
            let counterpart = outer.map(|(outer, _)| &outer["properties"][name]);
            (format!("properties[{name}]"), child, counterpart)
        });
        let item = schema.get("items").map(|child| {
            let counterpart = outer.map(|(outer, _)| &outer["items"]);
            ("items".to_owned(), child, counterpart)
        });
        for (step, child, counterpart) in named.chain(item) {
            let below = Path::Field(path, &step);
            let at = outer.map(|(_, at)| at.child(&step)).unwrap_or_default();
            if counterpart.is_some_and(Value::is_null) {
                let rule = format!("because it is defined in {below}");
                self.errors.push(FieldError::required(at.as_str(), &rule));
            }
            let at = Path::Root(&at);
            let outer = counterpart.filter(|node| !node.is_null()).zip(Some(&at));
            self.branch(child, outer, false, &below);
        }
    }

    /// Refuses the value of a keyword, or its absence.
    fn refuse(&mut self, schema: &Value, path: &Path<'_>, keyword: &str, rule: &str) {
        self.errors.push(match schema.get(keyword) {
            Some(value) => FieldError::invalid(path.child(keyword), value.clone(), rule),
            None => FieldError::required(path.child(keyword), rule),
        });
    }

    fn forbid(&mut self, path: &Path<'_>, keyword: &str, rule: &str) {
        self.errors
            .push(FieldError::forbidden(path.child(keyword), rule));
    }

    fn one_of(&mut self, schema: &Value, path: &Path<'_>, keyword: &str, supported: &[&str]) {
        if let Some(given) = schema[keyword]
            .as_str()
            .filter(|given| !supported.contains(given))
        {
            let error = FieldError::not_supported(path.child(keyword), given, supported);
            self.errors.push(error);
        }
    }
}

/// The `anyOf` that stands for `x-kubernetes-int-or-string`.
pub(super) fn int_or_string() -> Value {
    json!([{"type": "integer"}, {"type": "string"}])
}
