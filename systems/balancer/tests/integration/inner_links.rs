//! Tests that lookups behind inner links need no thread pool, and agree with blocking lookups after every change.

use std::path::Path;
use std::process::Command;
use web::encoding::Encodings;
use web::files::{Directory, Found};

const TREE: &str = "
    mkdir -p one/public/css shared/uploads/deep shared/other/deep private/deep
    touch one/public/css/a.png shared/uploads/deep/a.png shared/other/deep/a.png private/deep/a.png
    mkdir -p one/public/a/b spare
    ln -s ../../css one/public/a/b/link; mkdir shared/detour; ln -s ../../shared/detour/../other one/public/winding
    ln -s one current; ln -s shared allowed; ln -s ../shared one/storage
    cd one/public; ln -s ../storage/uploads storage; ln -s css inner; ln -s inner/a.png file.png; ln -s ../.. up";

const LINKED: [&str; 5] =
    ["/a/b/link/a.png", "/winding/deep/a.png", "/storage/deep/a.png", "/inner/a.png", "/file.png"];
const OTHERS: [&str; 8] = [
    "/storage",
    "/storage/deep/",
    "/storage/none",
    "/storages/deep/a.png",
    "/file.png/",
    "/inner/a.png/b",
    "/up/shared/uploads/deep/a.png",
    "/up/private/deep/a.png",
];

#[allow(clippy::disallowed_methods, reason = "the test changes files with a shell")]
fn run(script: &str, directory: &Path) {
    assert!(Command::new("sh").args(["-ec", script]).current_dir(directory).status().unwrap().success());
}

fn describe(found: Found) -> String {
    match found {
        Found::File(file) => format!(
            "{:?}",
            [Some(file.path), file.link_target, file.outside].map(|path| path.map(String::from_utf8))
        ),
        other => format!("{other:?}"),
    }
}

#[test]
fn cached_lookups_follow_inner_links_like_blocking_ones() {
    for change in [
        "true",
        "mv one/public/a private; ln -s ../../private/a one/public",
        "rmdir shared/detour; ln -s ../private/deep shared/detour",
        "rmdir spare; ln -s shared spare",
        "rm one/public/storage one/public/inner",
        "ln -sfn ../../private one/public/storage",
        "ln -sfn ../storage/other one/public/storage",
        "ln -sfn ../private one/storage",
        "ln -sfn private allowed",
        "mkdir -p two/public; ln -sfn two current",
        "mv one old; mkdir -p one/public",
        "mv shared/uploads private; ln -s ../private/uploads shared",
        "ln -sf ../../../private/deep/a.png shared/uploads/deep",
    ] {
        let top = tempfile::tempdir().unwrap();
        run(TREE, top.path());
        let [warm, reference] = [(); 2].map(|()| {
            let mut directory = Directory::new(top.path().join("current/public"));
            directory.link_targets = vec![top.path().join("spare"), top.path().join("allowed")];
            directory
        });
        let find = |directory: &Directory, path: &str| {
            describe(directory.find(path.as_bytes(), Encodings::default()).unwrap())
        };
        let find_cached = |path: &str| warm.find_cached(path.as_bytes(), Encodings::default()).map(describe);
        for path in LINKED {
            assert!(
                (0..100_000).any(|_| Some(find(&warm, path)) == find_cached(path)),
                "{path} is never cached"
            );
        }
        for path in OTHERS {
            find(&warm, path);
        }
        run(change, top.path());
        for path in LINKED.into_iter().chain(OTHERS) {
            let expected = find(&reference, path);
            assert!(find_cached(path).is_none_or(|found| found == expected), "{path} after `{change}`");
        }
    }
}
