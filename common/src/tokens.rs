//! The files of `bearer_tokens_dir`. Their names, `[ns.NAMESPACE.]ROLE[-NAME]`, fit into keys of a Kubernetes Secret.

pub const ROLES: [&str; 3] = ["read", "write", "admin"];

/// The permission that a file's name gives to its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant<'a> {
    /// `None` for all namespaces.
    pub namespace: Option<&'a str>,
    /// One of [`ROLES`].
    pub role: &'a str,
}

impl Grant<'_> {
    /// Parses a file's name. The error follows that name in a message, and never suggests a wider permission.
    pub fn parse(name: &str) -> Result<Grant<'_>, String> {
        let bound = name.strip_prefix("ns.");
        let (namespace, rest) = bound.and_then(|rest| rest.rsplit_once('.')).unzip();
        match rest.unwrap_or(name).split('-').next().filter(|role| ROLES.contains(role)) {
            Some(role) => Ok(Grant { namespace, role }),
            None if name.contains('.') => {
                Err("has no role; call it ns.NAMESPACE.read, ns.NAMESPACE.write or ns.NAMESPACE.admin".into())
            }
            None => Err(format!("has no role; call it read-{name}, write-{name} or admin-{name}")),
        }
    }
}

/// Returns whether a token is one word of ASCII characters.
pub fn is_valid(token: &[u8]) -> bool {
    !token.is_empty() && token.iter().all(u8::is_ascii_graphic)
}
