// SPDX-License-Identifier: GPL-2.0-only
//! Tests when `kmod/choose.sh` falls back to the own runtime.

use std::fs;
use std::process::Command;

const CONFIG: &str = "CONFIG_X86_64=y\nCONFIG_CONFIGFS_FS=m\nCONFIG_CRYPTO_LIB_CHACHA20POLY1305=m";

#[test]
fn rust_for_linux_needs_matching_metadata_and_the_source_of_the_bindings() {
    let tree = std::env::temp_dir().join(format!("dlm-choose-{}", std::process::id()));
    let write = |name: &str, text: &str| {
        let path = tree.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let choice = || {
        let output = Command::new("sh")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../choose.sh"))
            .args([".", "7.3.1"])
            .envs([("RUSTC", "sh tool"), ("BINDGEN", "sh tool")])
            .env("RUST_LIB_SRC", ".")
            .current_dir(&tree)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    write(".config", CONFIG);
    write("tool", "echo rustc 1.85.0");
    write("core/src/lib.rs", "");
    assert_eq!(choice(), "own-runtime\n");
    write("rust/libkernel.rmeta", "rustc 1.85.0");
    assert_eq!(choice(), "own-runtime\n");
    write("rust/bindings/bindings_generated.rs", "");
    assert_eq!(choice(), "rust-for-linux\n");
    write("rust/libkernel.rmeta", "rustc 1.86.0");
    assert_eq!(choice(), "own-runtime\n");
    fs::remove_dir_all(&tree).unwrap();
}
