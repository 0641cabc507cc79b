//! Problem documents (RFC 9457) and their codes.
