//! The programs whose arguments say what a crontab line really does, and how to get past their options.

use std::borrow::Cow;

/// What follows a launcher's options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    /// This many words, such as a lock file, and then a command or a script.
    Command(usize),
    /// Like [`Self::Command`], but the option `-c` introduces a line of shell.
    Shell(usize),
    /// A host, and then a line of shell.
    Remote,
    /// Up to this many words that name the work, as in `rake db:backup`.
    Subcommand(usize),
}

use Syntax::{Command, Remote, Shell, Subcommand};

const COMPOSE: &str = "-f= -p= --file= --project-name= --project-directory= --env-file= --profile=";
const CONTAINER: &str = "-d -i -t -T --rm --init --no-deps --tty --interactive -e= -p= -u= -v= -w= --env= --env-file= \
                         --mount= --name= --net= --network= --user= --volume= --volumes-from= --workdir=";

/// The launchers' names, syntax and options. An option that takes a value ends in `=`.
#[rustfmt::skip]
const LAUNCHERS: &[(&str, Syntax, &str)] = &[
    ("!,{,if,then,elif,else,while,until,do,exec,command,nohup,busybox", Command(0), ""),
    ("chronic,cronic,run-one,nocache,setsid", Command(0), "-e -f -v -w"),
    ("env", Command(0), "- -i -u= -C="),
    ("nice", Command(0), "-n= --adjustment="),
    ("ionice", Command(0), "-t -c= -n= --class= --classdata="),
    ("stdbuf", Command(0), "-i= -o= -e="),
    ("time", Command(0), "-a -p -v -f= -o="),
    ("timeout", Command(1), "-v --foreground --preserve-status --verbose -k= -s= --kill-after= --signal="),
    ("chroot,chrt,taskset,envdir,gosu,su-exec,setuidgid,s6-setuidgid", Command(1), "-b -c -i"),
    ("setlock,lockf", Command(1), "-k -n -s -x -t="),
    ("flock", Shell(1), "-e -n -o -s -x -F --nb --nonblock --exclusive --verbose -w= -E= --wait= --timeout= \
                         --conflict-exit-code="),
    ("sudo,doas,runuser", Command(0), "-i -n -E -H -S -g= -u= --user="),
    ("su", Shell(1), "- -l -m -p --login -s= --shell="),
    ("sshpass", Command(0), "-e -f= -p="),
    ("ssh", Remote, "-n -q -t -A -C -T -i= -l= -o= -p= -F= -J="),
    ("systemd-cat", Command(0), "-p= -t="),
    ("xvfb-run", Command(0), "-a -s="),
    ("cronitor exec", Command(1), "--no-stdout"),
    ("sh,ash,bash,dash,ksh,zsh", Shell(0), "-e -i -l -u -x --login -o="),
    ("python,pypy", Command(0), "-m -u -B -E -I -O -W= -X="),
    ("php,php-cli,php-cgi", Command(0), "-f -n -q -c= -d="),
    ("perl,ruby,lua,Rscript", Command(0), "-w -T --vanilla -I= -r="),
    ("node,nodejs,tsx,ts-node,npx,dotnet,mono", Command(0), "-y --yes --no-warnings -r= --require= --import="),
    ("java", Command(0), "-jar -server -cp= -classpath= -D= -X="),
    ("bundle exec,rbenv exec,pyenv exec,poetry run,pipenv run,uv run,conda run,go run,deno run", Command(0),
        "-m -q -A --frozen --no-sync -n= --name= --directory= --project="),
    ("docker exec,podman exec,docker compose exec,docker-compose exec", Command(1), CONTAINER),
    // The words after an image go to its entry point, so the first of them need not be a program.
    ("docker run,podman run,docker compose run,docker-compose run", Subcommand(1), CONTAINER),
    ("docker compose,docker-compose", Subcommand(1), COMPOSE),
    ("docker,podman,kubectl,apt,apt-get,certbot,rclone,restic,borg", Subcommand(1), "-q -y --quiet"),
    ("artisan,console,magento,occ,yii,drush,wp,manage.py,django-admin,flask,rake,rails", Subcommand(1),
        "-q --quiet --silent --allow-root --app= --env="),
    ("manage.py cron,manage.py runjob,manage.py runjobs,manage.py runscript", Subcommand(1), ""),
    ("npm,npm run,pnpm,pnpm run,yarn,yarn run,bun,bun run", Subcommand(1), "-s --silent --cwd= --prefix="),
    ("git,make", Subcommand(1), "-s -f= -C="),
    ("run-parts", Subcommand(1), "-v --report --verbose"),
    ("systemctl,service,supervisorctl,invoke-rc.d,scrapy", Subcommand(2), "-q --quiet --user"),
];

/// A command whose program is a launcher, such as `timeout -v 60 backup.sh`.
pub(super) struct LauncherCall<'a> {
    /// The launcher's name, which may have several words, such as `docker compose exec`.
    pub(super) name: Cow<'a, str>,
    /// The words after the launcher's name and its known options, such as `60 backup.sh`.
    pub(super) operands: &'a [String],
    launcher: Launcher,
}

impl<'a> LauncherCall<'a> {
    /// Returns `None` if the command does not start with the name of a known launcher.
    pub(super) fn parse(program: &'a str, mut arguments: &'a [String]) -> Option<Self> {
        // Take the longest known name: `docker` grows to `docker compose`, and then to `docker compose exec`.
        let mut name = Cow::Borrowed(program);
        while let Some((longer_name, remaining_arguments)) = extend_name(&name, arguments) {
            name = Cow::Owned(longer_name);
            arguments = remaining_arguments;
        }

        let launcher = Launcher::find(&name)?;
        Some(Self {
            name,
            operands: launcher.skip_options(arguments),
            launcher,
        })
    }

    pub(super) fn syntax(&self) -> Syntax {
        self.launcher.syntax
    }

    /// The words after the first `count` operands, and after any known options that follow those.
    pub(super) fn words_after_operands(&self, count: usize) -> &'a [String] {
        self.launcher.skip_options(&self.operands[count..])
    }
}

/// Appends the next argument to `name` if together they name a launcher, as `bundle` and `exec` do. Returns that longer
/// name and the remaining arguments.
fn extend_name<'a>(name: &str, arguments: &'a [String]) -> Option<(String, &'a [String])> {
    // Options may stand between the two words, as in `docker compose -f app.yml exec`.
    let words = match Launcher::find(name) {
        Some(launcher) => launcher.skip_options(arguments),
        None => arguments,
    };
    let (next_word, remaining_arguments) = words.split_first()?;

    let longer_name = format!("{name} {next_word}");
    let is_launcher = Launcher::find(&longer_name).is_some();
    is_launcher.then_some((longer_name, remaining_arguments))
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Launcher {
    syntax: Syntax,
    options: &'static str,
}

impl Launcher {
    /// Looks a launcher up by its name, which may end in a version, as `python3.12` does.
    pub(super) fn find(name: &str) -> Option<Self> {
        let name = name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let &(_, syntax, options) = LAUNCHERS
            .iter()
            .find(|(names, ..)| names.split(',').any(|known| known == name))?;
        Some(Self { syntax, options })
    }

    /// Skips the leading options, but stops at an unknown one: the word after it might be its value, and a password.
    fn skip_options(self, mut words: &[String]) -> &[String] {
        while let Some(length) = words.first().and_then(|word| self.option_word_count(word)) {
            words = words.get(length..).unwrap_or_default();
        }
        words
    }

    /// Returns how many words the option `word` takes up: 2 if its value is the next word, and otherwise 1. Returns
    /// `None` if `word` is not a known option.
    fn option_word_count(self, word: &str) -> Option<usize> {
        let letters = word.strip_prefix('-')?;
        if let Some(takes_value) = self.takes_value(word) {
            return Some(if takes_value { 2 } else { 1 });
        }

        let has_inline_value = word.starts_with("--") && word.contains('=');
        // A number can be an option, as in `nice -10`.
        let is_number = letters.parse::<i8>().is_ok();
        if word == "--" || has_inline_value || is_number {
            return Some(1);
        }

        self.combined_options_word_count(letters)
    }

    /// Returns how many words a group of short options takes up: 1 for `-xw10`, and 2 for `-xw 10`. `letters` is the
    /// word without its dash. Returns `None` if one of the options is unknown.
    fn combined_options_word_count(self, letters: &str) -> Option<usize> {
        let mut letters = letters.chars().peekable();
        loop {
            let letter = letters.next()?;
            let takes_value = self.takes_value(&format!("-{letter}"))?;
            let is_last = letters.peek().is_none();

            if is_last {
                return Some(if takes_value { 2 } else { 1 });
            }
            if takes_value {
                // The rest of this word is the value.
                return Some(1);
            }
        }
    }

    /// Whether `option` takes a value. `None` if the option is unknown.
    fn takes_value(self, option: &str) -> Option<bool> {
        let mut options = self.options.split_whitespace();
        let known = options.find(|known| known.trim_end_matches('=') == option)?;
        Some(known.ends_with('='))
    }
}
