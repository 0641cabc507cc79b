//! However a body is cut into pieces, the same items come out.

use std::convert::Infallible;

use futures_util::stream;
use proptest::prelude::*;

use super::*;
use crate::http::bodies::Bodies;
use xcron_core::form::read::BatchItem;
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;

fn context(bytes_max: usize) -> Context {
    let request = axum::extract::Request::new(Body::empty());
    Context {
        bodies: Bodies::with_limit(std::sync::Arc::new(SystemClock::default()), bytes_max),
        ..Context::of(&request, &SystemEntropy::default())
    }
}

fn lines(pieces: Vec<Vec<u8>>, bytes_max: usize) -> Input {
    let pieces = pieces.into_iter().map(|piece| Ok::<_, Infallible>(Bytes::from(piece)));
    let body = Body::from_stream(stream::iter(pieces));
    Input::Lines(Box::new(Lines::new(body, context(bytes_max))))
}

/// The deleted ids, or the codes of the errors. Each inner list was taken at once.
async fn all(mut input: Input) -> Vec<Vec<Result<String, Code>>> {
    let mut found = Vec::new();
    loop {
        if let Some(Items { items, .. }) = input.take(&Namespace::default(), 0) {
            let told = items.into_iter().map(|item| match item {
                Ok(BatchItem::Delete(id)) => Ok(id.to_string()),
                Ok(other) => panic!("{other:?}"),
                Err(error) => Err(error.code),
            });
            found.push(told.collect());
        } else if !input.more().await {
            return found;
        }
    }
}

fn delete(id: &str) -> String {
    format!(r#"{{"delete":"{id}"}}"#)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn lines_survive_any_cut(cuts in proptest::collection::vec(1..200_000_usize, 1..12), ends in any::<bool>()) {
        let long = format!("\"{}\"", "x".repeat(BATCH_ITEM_BYTES_MAX + 7));
        let fits = format!("{}{}", delete("c"), " ".repeat(BATCH_ITEM_BYTES_MAX - 14));
        let mut text = [&delete("a"), "", "  ", &long, &delete("b"), "{", &fits].join("\n");
        if ends {
            text.push('\n');
        }
        let (mut rest, mut pieces) = (text.into_bytes(), Vec::new());
        for cut in cuts {
            let tail = rest.split_off(cut.min(rest.len()));
            pieces.push(std::mem::replace(&mut rest, tail));
        }
        pieces.push(rest);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let found = runtime.block_on(all(lines(pieces, 10 << 20))).concat();
        let ok = |id: &str| Ok(id.to_owned());
        prop_assert_eq!(found, [ok("a"), Err(Code::TooLarge), ok("b"), Err(Code::Malformed), ok("c")]);
    }
}

#[tokio::test]
async fn only_so_many_items_are_done_together() {
    let count = BATCH_ITEMS_AT_ONCE + 5;
    let text: String = (0..count).map(|n| delete(&n.to_string()) + "\n").collect();
    let body = format!("[{}]", text.trim_end().replace('\n', " ,\n "));
    let whole = WholeBody {
        bytes: body.into(),
        reservation: context(1 << 20).bodies.begin(),
    };
    let array = Input::Array(Array::new(whole).expect("an array"));
    for input in [lines(vec![text.into_bytes()], 10 << 20), array] {
        let found = all(input).await;
        assert_eq!(found.iter().map(Vec::len).collect::<Vec<_>>(), [BATCH_ITEMS_AT_ONCE, 5]);
        assert_eq!(found[1][4], Ok((count - 1).to_string()));
    }
}

#[tokio::test]
async fn a_byte_order_mark_may_begin_an_array_or_any_line() {
    let marked = |text: String| format!("\u{feff}{text}\r\n");

    let body = marked(format!("[{},{}]", delete("a"), delete("b")));
    let whole = body::read_body(body.into(), &hyper::HeaderMap::new(), 1 << 20, &context(1 << 20)).await;
    let array = Input::Array(Array::new(whole.expect("read")).expect("an array"));
    let files = lines(["a", "b"].map(|id| marked(delete(id)).into_bytes()).into(), 1 << 20);

    for input in [array, files] {
        assert_eq!(all(input).await.concat(), [Ok("a".to_owned()), Ok("b".to_owned())]);
    }
}

#[tokio::test]
async fn without_memory_the_rest_is_refused() {
    let line = (delete("a") + "\n").into_bytes();
    let room = line.len() + 3;
    let found = all(lines(vec![line.clone(), line.clone()], room)).await;
    assert_eq!(
        found.concat(),
        vec![Ok("a".to_owned()); 2],
        "a done item makes room for the next"
    );
    let long = vec![b' '; room + 1];
    let found = all(lines(vec![line, long], room)).await;
    assert_eq!(found.concat(), [Ok("a".to_owned()), Err(Code::TooManyRequests)]);
}

#[test]
fn an_array_is_checked_as_a_whole() {
    for (body, is_right) in [
        ("[]", true),
        (" [ {} , 7 ] ", true),
        ("[{}", false),
        ("[{},]", false),
        ("{}", false),
        ("", false),
        ("[] []", false),
    ] {
        let whole = WholeBody {
            bytes: body.into(),
            reservation: context(1 << 20).bodies.begin(),
        };
        assert_eq!(Array::new(whole).is_ok(), is_right, "{body}");
    }
}

#[test]
fn the_lengths_of_an_arrays_items_count_as_its_memory() {
    let whole = WholeBody {
        bytes: format!("[{}1]", "1,".repeat(1_000)).into(),
        reservation: context(4_000).bodies.begin(),
    };
    assert_eq!(
        Array::new(whole).err().map(|error| error.code),
        Some(Code::TooManyRequests)
    );
}
