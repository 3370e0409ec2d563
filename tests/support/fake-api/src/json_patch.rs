//! JSON patch (RFC 6902), limited to what swimlet sends: `test`, and `add` on an object's member.

use serde_json::Value;

/// Applies the operations in order. Returns `None` if one fails or is not supported.
pub(crate) fn apply(mut document: Value, operations: &Value) -> Option<Value> {
    for operation in operations.as_array()? {
        let (path, value) = (operation["path"].as_str()?, operation.get("value")?);
        match operation["op"].as_str()? {
            "test" if document.pointer(path) == Some(value) => {}
            "add" => {
                let (parent, member) = path.rsplit_once('/')?;
                let member = member.replace("~1", "/").replace("~0", "~");
                let parent = document.pointer_mut(parent)?.as_object_mut()?;
                parent.insert(member, value.clone());
            }
            _ => return None,
        }
    }
    Some(document)
}
