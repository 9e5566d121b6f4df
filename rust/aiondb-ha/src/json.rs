//! Reads the answers of the library and the files of a Raft node.

use std::collections::HashSet;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
pub(crate) use serde_json::Value;

use crate::Error;

/// Reads the fields of an answer of the library, which leaves out those that are 0, false or empty.
pub(crate) trait Fields: for<'a> std::ops::Index<&'a str, Output = Value> {
    fn u64(&self, name: &str) -> u64 {
        self[name].as_u64().unwrap_or_default()
    }

    fn f64(&self, name: &str) -> f64 {
        self[name].as_f64().unwrap_or_default()
    }

    fn bool(&self, name: &str) -> bool {
        self[name].as_bool().unwrap_or_default()
    }

    fn text(&self, name: &str) -> String {
        self[name].as_str().unwrap_or_default().to_owned()
    }

    fn list(&self, name: &str) -> &[Value] {
        self[name].as_array().map_or(&[], Vec::as_slice)
    }
}

impl Fields for Value {}

/// Parses one value with nothing but white space around it.
pub(crate) fn parse(text: &str) -> Result<Value, Error> {
    let value = serde_json::from_str(text).and_then(|UniqueFields| serde_json::from_str(text));
    value.map_err(|e| Error::invalid(format!("invalid JSON: {e}")))
}

/// Accepts any JSON in which no object repeats a field. A `Value` would silently keep the last of two commands.
struct UniqueFields;

impl<'de> Deserialize<'de> for UniqueFields {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(UniqueFields)
    }
}

macro_rules! accept {
    ($($visit:ident($($scalar:ty)?)),*) => {
        $(fn $visit<E>(self $(, _: $scalar)?) -> Result<Self, E> { Ok(self) })*
    };
}

impl<'de> Visitor<'de> for UniqueFields {
    type Value = Self;

    accept!(visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        while let Some(UniqueFields) = list.next_element()? {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self, A::Error> {
        let mut names = HashSet::<String>::new();
        while let Some((name, UniqueFields)) = object.next_entry()? {
            if let Some(name) = names.replace(name) {
                return Err(de::Error::custom(format!("the field {name:?} occurs twice")));
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_json_allows() {
        let value = parse(" { \"a\" : [1, -2.5e3, 18446744073709551615, null], \"b\":{\"c\":true}}\n").unwrap();
        let numbers = value.list("a");
        assert_eq!(numbers[2].as_u64(), Some(u64::MAX));
        assert_eq!(numbers[1], -2500.0);
        assert!(value["b"].bool("c"));
        assert_eq!(value.text("missing"), "");
        assert_eq!(parse(r#""\ud834\udd1e\u00e9\n\/""#).unwrap().as_str(), Some("𝄞é\n/"));
    }

    #[test]
    fn rejects_everything_else() {
        let deep = "[".repeat(100_000);
        for text in [
            "",
            "nul",
            r#"{"RemoveNode":{"node_id":1},"RemoveNode":{"node_id":2}}"#,
            r#"[{"a":{"b":1,"b":1}}]"#,
            "[1,]",
            "[1 2]",
            "{\"a\":1,}",
            "{a:1}",
            "{\"a\"}",
            "01",
            "-",
            "1 2",
            "\"a",
            "\"\\x\"",
            "\"\\u12\"",
            "\"\\u12é\"",
            "\"\\ud834\"",
            "\"\\ud834\\u0041\"",
            "\"\\udd1e\"",
            "\"\n\"",
            "+1",
            "\\",
            "\"\\",
            deep.as_str(),
        ] {
            assert!(parse(text).is_err(), "{:.20} was accepted", text);
        }
    }

    #[test]
    fn strings_survive() {
        let text = "quote\" back\\ \u{8}\u{c}\n\r\t\u{1}\u{1f}\u{7f} é ☃ 𝄞 </script>";
        let command = crate::RaftCommand::UpdateConfig { key: String::new(), value: text.into() };
        let escaped = concat!(r#"quote\" back\\ \b\f\n\r\t\u0001\u001f"#, "\u{7f} é ☃ 𝄞 </script>");
        assert_eq!(command.to_json(), format!(r#"{{"UpdateConfig":{{"key":"","value":"{escaped}"}}}}"#));
        assert_eq!(crate::RaftCommand::from_json(&command.to_json()).unwrap(), command);
    }
}
