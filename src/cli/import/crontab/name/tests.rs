//! The names of crontab lines.

use super::*;

/// Checks a table whose lines have the form `COMMAND => NAME`.
#[track_caller]
fn assert_names(table: &str) {
    for row in table.lines() {
        let (line, name) = row.trim().rsplit_once(" => ").expect("a command and a name");
        assert_eq!(of(line), name, "{line}");
    }
}

#[test]
fn launchers_are_looked_through() {
    assert_names(
        r#"/usr/bin/flock -xw10 /run/a.lock nice -19 ionice -c 3 timeout -k 5 1h /opt/payout => payout
        flock -n /run/a.lock -c 'cd /srv && ./payout' => payout
        /bin/bash -lc "cd /srv && RAILS_ENV=live bundle exec rake db:dump --silent" => rake db:dump
        su - billing -c 'env A=1 venv/bin/python3.12 -u -m billing.payout' => billing.payout
        sudo -u www php -d memory_limit=1G artisan invoices:send => artisan invoices:send
        docker compose -f a.yml exec -T web python manage.py clearsessions => manage.py clearsessions
        java -Xmx1g -jar /opt/payout.jar => payout.jar
        ssh -i key db 'nice /opt/payout' => payout
        /opt/with-lock.sh -n /run/a.lock "/opt/payout all" || echo stalled => payout
        $(which php) payout.php => payout.php
        /opt/wrap --quiet python payout.py => wrap payout.py"#,
    );
}

#[test]
fn preparations_and_notifications_do_not_name_a_line() {
    assert_names(
        r#"cd /srv && . venv/bin/activate && sh payout >> cron.log 2>&1 => payout
        sleep $((RANDOM % 60)); 2>/dev/null payout | mail -s done ops => payout
        test -x /sbin/anacron || { cd / && run-parts --report /etc/cron.daily; } => run-parts cron.daily
        if [ "$(date +%u)" = 1 ]; then payout; fi => payout
        command -v payout >/dev/null && perl -e 'sleep 9' && payout => payout
        curl https://ping.example/start; git pull && payout => payout
        curl https://shop.example/ || page.sh => curl shop.example
        cd /srv && ./test # ; other => test"#,
    );
}

#[test]
fn a_generic_script_is_named_with_its_project() {
    assert_names(
        "cd /srv/shop/ && python src/main.py => shop/main.py
        cd /srv/shop && /srv/blog/bin/run.sh => blog/run.sh",
    );
}

#[test]
fn no_secret_enters_a_name() {
    assert_names(
        r#"PGPASSWORD=sesame pg_dump shop => pg_dump
        export KEY="a; sesame"; B=$(echo ")" sesame) payout sesame => payout
        echo sesame | sudo -S mysqldump -p sesame => mysqldump
        sshpass -p sesame ssh db payout => payout
        cronitor exec sesame payout => payout
        docker run --rm -e KEY=a/sesame acme/payout sesame => docker run payout
        docker exec --unknown a sesame db payout => docker
        php artisan --token sesame pay => artisan
        rake pay[a/sesame] => rake pay
        make KEY=a/sesame => make
        python -c sesame => python
        bash -s sesame => bash
        ${RUN:-sesame} sesame => cron
        curl -u a:sesame https://a:sesame@ping.example/sesame?sesame&sesame => curl ping.example
        curl https://sesame:1/2@ping.example/ => curl
        wget -qO- https://shop.example/sesame/pay.php?key=sesame => wget pay.php shop.example
        curl -H 'X-Cron-Key: sesame' http://shop/api/pay => curl pay shop
        curl -H 'Title: done' https://push.example/sesame => curl push.example
        curl -H 'Authorization: Bearer sesame' http://shop/api/pay => curl pay shop"#,
    );
}

#[test]
fn any_text_gives_a_valid_id() {
    let long = ["nice ", "(", "$(", "a", "a.sh "].map(|part| part.repeat(5_000));
    let broken = [
        "",
        "'",
        "\"`",
        "\\",
        ">",
        "flock",
        "sh -c",
        "nice -é",
        "./备份.sh",
        "备份",
    ];

    for line in long.iter().map(String::as_str).chain(broken) {
        let prefix = id_prefix(&of(line));
        assert!(prefix.is_ascii() && prefix.len() <= ID_PREFIX_CHARS_MAX, "{prefix}");
        assert!(prefix.starts_with(char::is_alphanumeric), "{prefix}");
    }
}
