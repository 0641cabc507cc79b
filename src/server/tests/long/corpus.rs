//! Malformed requests, and bytes that must be kept unchanged.

use proptest::prelude::*;

use crate::tests::*;

/// The stored callback body for a request with `callback` in it, unescaped.
async fn stored(callback: &str) -> Vec<u8> {
    let seen = Arc::new(Seen::default());
    let (app, _readiness) = app_with(FakeTasks {
        seen: seen.clone(),
        ..FakeTasks::default()
    });
    let request = format!(r#"{{"type":1,"format":"* * * * *","callback":{callback}}}"#);
    let answer = post(&app, "createTask", request).await;
    assert_eq!(answer.code(), 0, "{callback}: {}", answer.text);
    seen.definition().callback.body
}

#[tokio::test]
async fn a_callback_body_keeps_its_bytes() {
    for body in [
        "{}",
        "{ }",
        r#"{"z":1,"a":2}"#,
        r#"{"a":1,"a":2}"#,
        r#"{"n":9007199254740993,"m":123456789012345678901234567890,"f":1.000,"e":1E+2,"z":-0}"#,
        "{\n\t\"a\" :\r\n [ 1 , 2 ]\n}",
        r#"{"s":"\u00fc\/\ud83d\ude00ü😀\u0000"}"#,
        r#"{"s":"\ud800"}"#,
    ] {
        let callback = format!(r#"{{"url":"http://h/","body":   {body}  }}"#);
        assert_eq!(stored(&callback).await, body.as_bytes(), "{body}");
    }
}

#[tokio::test]
async fn an_absent_callback_body_is_an_empty_object() {
    assert_eq!(stored(r#"{"url":"http://h/"}"#).await, b"{}");
    assert_eq!(stored(r#"{"url":"http://h/","body":null}"#).await, b"{}");
}

#[tokio::test]
async fn the_url_is_stored_as_the_client_wrote_it() {
    let seen = Arc::new(Seen::default());
    let (app, _readiness) = app_with(FakeTasks {
        seen: seen.clone(),
        ..FakeTasks::default()
    });
    let url = "HTTP://B\u{fc}cher.example:80/a/../b?c";
    assert_eq!(
        post(&app, "createTask", good_but(&[("/callback/url", json!(url))]))
            .await
            .code(),
        0
    );
    assert_eq!(seen.definition().callback.url, url);
}

#[tokio::test]
async fn unknown_fields_and_content_types_are_ignored() {
    let body = good_but(&[("/x", json!({"type": "no"})), ("/callback/uri", json!(1))]);
    let (app, _readiness) = app_with(FakeTasks::default());
    for kind in ["text/plain", "application/x-www-form-urlencoded", "application/xml"] {
        let request = request(Method::POST, "/xcron/createTask").header(CONTENT_TYPE, kind);
        let answer = send(&app, request.body(body.clone().into()).expect("a request")).await;
        assert_eq!(answer.code(), 0, "{kind}: {}", answer.text);
    }
}

#[tokio::test]
async fn a_body_that_is_not_an_object_is_1000() {
    let deep = |open: &str, shut: &str, n: usize| {
        let body = open.repeat(n) + "1" + &shut.repeat(n);
        format!(r#"{{"type":1,"format":"* * * * *","callback":{{"url":"http://h/","body":{{"a":{body}}}}}}}"#)
    };
    assert_eq!(create(deep("[", "]", 125)).await.code(), 0);
    for bytes in [
        b"".to_vec(),
        b" \n".to_vec(),
        b"null".to_vec(),
        b"1".to_vec(),
        b"\"x\"".to_vec(),
        br#"[1,"* * * * *",null,null,{"url":"http://h/"}]"#.to_vec(),
        b"{".to_vec(),
        b"{}{}".to_vec(),
        b"{\"type\":1,}".to_vec(),
        b"{\"type\":1,\"type\":2}".to_vec(),
        b"{'type':1}".to_vec(),
        b"{\"type\":01}".to_vec(),
        b"{\"type\":NaN}".to_vec(),
        b"{\"type\":1e0}".to_vec(),
        b"{\"type\":99999999999999999999}".to_vec(),
        b"{\"format\":\"\xff\"}".to_vec(),
        b"{\"unknown\":\"\xc3\"}".to_vec(),
        b"{\"format\":\"a\0b\"}".to_vec(),
        b"{\"format\":\"\\ud800\"}".to_vec(),
        b"\0".to_vec(),
        b"type=1&format=x".to_vec(),
        deep("[", "]", 126).into_bytes(),
        deep("{\"a\":", "}", 10_000).into_bytes(),
        vec![b'['; 200_000],
    ] {
        let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(60)]).into_owned();
        let answer = create(bytes).await;
        assert_eq!(
            (answer.status, answer.code()),
            (StatusCode::OK, 1000),
            "{shown}: {}",
            answer.text
        );
        let inner = ["struct", "Fields"].into_iter().find(|word| answer.text.contains(word));
        assert_eq!(inner, None, "{shown}: {} shows names of the code", answer.text);
    }
}

#[tokio::test]
async fn encoding_and_nesting_errors_have_line_and_column() {
    let answer = create(b"{\n \"a\":\"\xff\"}".to_vec()).await;
    assert!(answer.message().contains("line 2 column 7"), "{}", answer.text);
    let answer = create(format!("\n\n{}", "[".repeat(200))).await;
    assert!(answer.message().contains("line 3 column 129"), "{}", answer.text);
}

/// The answer to `POST /v1/schedules:preview`, which computes everything that a create does.
async fn previewed(schedule: &str) -> Answer {
    let (app, _readiness) = app_with(FakeTasks::default());
    let body = format!(r#"{{"schedule":{schedule},"id":"t"}}"#);
    let request = request(Method::POST, "/v1/schedules:preview").body(body.into());
    send(&app, request.expect("a request")).await
}

#[tokio::test]
async fn hostile_schedules_are_refused_with_their_field() {
    let many = |one: &str, count: usize| vec![one; count].join(",");
    let never = r#"{"cron":"*/2 * * * * *"},{"cron":"1-59/2 * * * * *"}"#;
    for schedule in [
        r#"{"cron":"~ ~ ~ ~ ~ ~ ~"}"#.to_owned(),
        r#"{"cron":"~~ * * * *"}"#.to_owned(),
        r#"{"cron":"1~2~3 * * * *"}"#.to_owned(),
        r#"{"cron":"0 0 31~31 2 *"}"#.to_owned(),
        r#"{"any":{"cron":"@daily"}}"#.to_owned(),
        r#"{"any":null}"#.to_owned(),
        format!(r#"{{"any":[{}]}}"#, many(r#"{"every":"1s"}"#, 9)),
        format!(r#"{{"every":"1s","exclude":[{}]}}"#, many(r#"{"cron":"@daily"}"#, 33)),
        format!(r#"{{"every":"1s","exclude":[{never}]}}"#),
        format!(
            r#"{{"any":[{}],"exclude":[{never}]}}"#,
            many(r#"{"cron":"* * * * * *"}"#, 8)
        ),
        r#"{"every":"1s","exclude":[{"from":"1970-01-01T00:00:00Z","to":"9999-12-31T00:00:00Z"}]}"#.to_owned(),
        r#"{"every":"1s","exclude":[{"cron":"@daily","to":"9999-12-31T00:00:00Z"}]}"#.to_owned(),
        r#"{"any":[{"at":"1999-01-01T00:00:00Z"}]}"#.to_owned(),
        r#"{"every":"1s","jitter":"1s"}"#.to_owned(),
        r#"{"every":"1h","jitter":"-1s"}"#.to_owned(),
        r#"{"every":"1h","jitter":{}}"#.to_owned(),
    ] {
        let answer = previewed(&schedule).await;
        let said = answer.json()["detail"].as_str().unwrap_or_default().to_owned();
        assert!(
            matches!(answer.status.as_u16(), 400 | 422),
            "{schedule}: {}",
            answer.text
        );
        assert!(said.len() > 20 && !said.contains("Some("), "{schedule}: {said}");
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime")
        .block_on(work)
}

proptest! {
    /// For any bytes, the answer is an envelope with a code of createTask.
    #[test]
    fn any_bytes_get_an_envelope(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let answer = block_on(create(bytes));
        prop_assert_eq!(answer.status, StatusCode::OK);
        prop_assert_eq!(answer.code(), 1000);
    }

    /// With one changed byte, the answer is still an envelope. A success never has another body than the one that was sent.
    #[test]
    fn a_damaged_request_gets_an_envelope(at in 0_usize..90, byte in any::<u8>()) {
        let mut bytes = good().to_string().into_bytes();
        let at = at % bytes.len();
        bytes[at] = byte;
        let seen = Arc::new(Seen::default());
        let (app, _readiness) = app_with(FakeTasks { seen: seen.clone(), ..FakeTasks::default() });
        let answer = block_on(post(&app, "createTask", bytes.clone()));
        prop_assert_eq!(answer.status, StatusCode::OK);
        let is_written = !seen.written.lock().is_empty();
        prop_assert_eq!(answer.code() == 0, is_written);
        if is_written {
            let body = seen.definition().callback.body;
            let sent = |part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
            prop_assert!(body == b"{}" || sent(&body), "the stored body is the one that was sent");
        }
    }

    /// A string keeps the bytes in which it was sent.
    #[test]
    fn a_string_in_a_body_keeps_its_bytes(text in ".*") {
        let body = json!({"text": text}).to_string();
        let callback = format!(r#"{{"body":{body},"url":"http://h/"}}"#);
        prop_assert_eq!(block_on(stored(&callback)), body.into_bytes());
    }

    /// Whatever is put together, the schedule is shown or refused.
    #[test]
    fn any_schedule_is_previewed_or_refused(
        lines in proptest::collection::vec("([-0-9*/,~LW#]{1,3} ){4,5}[-0-9*~]{1,2}|(\\*|[1-9]|~) (\\*|[1-9]|~) (\\*|[1-9]) \\* \\*", 1..4),
        every in 1..100_000_u64, jitter in 0..100_000_u64, excluded in 0..3_usize,
    ) {
        let crons: Vec<_> = lines.iter().map(|line| json!({ "cron": line })).collect();
        let mut schedule = json!({ "any": crons, "jitter": format!("{jitter}ms"), "exclude": crons[..excluded.min(crons.len())] });
        schedule["any"].as_array_mut().expect("a list").push(json!({ "every": format!("{every}s") }));
        if excluded == 0 {
            schedule["exclude"] = Value::Null;
        }
        let answer = block_on(previewed(&schedule.to_string()));
        prop_assert!(matches!(answer.status.as_u16(), 200 | 400 | 422), "{}: {}", schedule, answer.text);
    }
}
