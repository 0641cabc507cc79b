#!/usr/bin/env bash
# Usage: install.sh FOLDER. Builds FOLDER/shop on this checkout's SDK and the latest apalis.
set -euo pipefail
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
root=$(realpath "$here/../../../../..")

cat >"$1/Cargo.toml" <<END
[workspace]

[package]
name = "shop"
edition = "2024"

[[bin]]
name = "shop"
path = "$here/shop.rs"

[dependencies]
apalis = { version = "1", default-features = false, features = ["limit"] }
apalis-redis = "1"
axum = { version = "0.8", default-features = false, features = ["http1", "tokio"] }
reqwest = { version = "*", default-features = false }
rustls = { version = "*", default-features = false }
serde_json = "1"
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
xcron-client = { path = "$root/src/client" }

[profile.release]
opt-level = 2
END
cargo build --quiet --release --manifest-path "$1/Cargo.toml" --target-dir "$1/build"
cp "$1/build/release/shop" "$1/shop"
