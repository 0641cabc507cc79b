//! Namespaces, their quotas and signing secrets.
