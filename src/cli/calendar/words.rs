//! The vocabulary of column headings and day markers in calendar files. Only an exact match of a heading, a cell or a
//! delimited part of a name classifies a date. A match inside a longer text can only flag the row as ambiguous.
//!
//! Each word list is a space-separated string of words in the form that [`normalised`] returns.

/// How a calendar file classifies a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DayType {
    DayOff,
    Workday,
    /// A business day in a file that lists all business days, such as an exchange's trading days.
    ListedBusinessDay,
    /// An observance or a shortened working day, which is not a day off.
    ObservanceOrHalfDay,
    /// A holiday in some regions only. The marker itself does not say which.
    RegionalHoliday,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    /// A column that assigns this kind of day, either to the dates in it or to the rows where it says "yes".
    MarksDaysAs(DayType),
    IsPublic,
    IsNational,
    EndDate,
    DayCount,
    ObservedDate,
    Kind,
    Region,
    Name,
    Remark,
    Ignored,
    Unknown,
}

const COLUMNS: [(Column, &str); 14] = [
    (
        Column::Name,
        "title summary subject nom nome nombre bezeichnung 名称 节日",
    ),
    (
        Column::MarksDaysAs(DayType::DayOff),
        "holiday holidays isholiday isoffday closed isclosed feiertag 节假日 放假日期 休市日期 是否放假 是否节假日 是否休市 休日 祝日 祝日名 officeclosed",
    ),
    (
        Column::MarksDaysAs(DayType::Workday),
        "workday workdays workingday workingdays isworkday isworkingday open isopen isbusinessday istradingday makeupday makeupdays \
     arbeitstag 补班 补班日期 上班日期 工作日 是否上班 是否工作日 是否交易 是否交易日",
    ),
    (
        Column::MarksDaysAs(DayType::ListedBusinessDay),
        "tradedate tradingdate tradeday tradingday tradingdays businessday businessdays 交易日 交易日期 営業日",
    ),
    (
        Column::MarksDaysAs(DayType::ObservanceOrHalfDay),
        "earlyclose earlycloses halfday halfdays ishalfday",
    ),
    (Column::IsPublic, "public ispublic publicholiday ispublicholiday"),
    (Column::IsNational, "global nationwide national"),
    (Column::EndDate, "end enddate to until lastday bis 结束 结束日期"),
    (Column::DayCount, "days duration numberofdays tage 天数 放假天数 日数"),
    (Column::ObservedDate, "observed observance observeddate"),
    (
        Column::Kind,
        "type types kind status category categories holidaytype daytype typ 类型 区分 種別 art 类别 状态",
    ),
    (
        Column::Region,
        "region regions state states province provinces jurisdiction division subdivisions counties applicableto zone exchange market \
     exchanges markets country countrycode bundesland bundesländer giltin 地区 交易所 市场",
    ),
    (
        Column::Remark,
        "note notes remark remarks comment comments description information moreinformation memo 备注 備註 说明",
    ),
    (
        Column::Ignored,
        "id uid uuid url no index row 序号 bunting alldayevent reminderonoff reminderdate private starttime endtime fixed substitute weekday dayofweek pretradedate createdat updatedat",
    ),
];

const DAY_TYPE_WORDS: [(DayType, &str); 4] = [
    (
        DayType::DayOff,
        "holiday public publicholiday bank bankholiday national nationalholiday federal federalholiday statutory statutoryholiday closed off \
     dayoff nonworkingday substituteholiday feiertag gesetzlicherfeiertag 休 休息 休息日 休市 休日 祝日 放假 休業 休業日 假期 节假日 公众假期 法定假日 法定节假日 非工作日",
    ),
    (
        DayType::Workday,
        "work workday workingday businessday tradingday open makeup makeupday makeupworkday makeupworkingday transferworkday arbeitstag \
     班 补班 補班 上班 工作日 交易日 补班日 调休工作日 補行上班日 正常上班 照常上班 営業 営業日 出勤 出勤日",
    ),
    (
        DayType::ObservanceOrHalfDay,
        "observance stateobservance localobservance season optional optionalholiday school notapublicholiday earlyclose halfday \
     gedenktag keingesetzlicherfeiertag 节气 半日市",
    ),
    (
        DayType::RegionalHoliday,
        "local commonlocalholiday regional regionalholiday stateholiday localholiday regionalerfeiertag",
    ),
];

/// The `--kind` label for a row that has "no" in a holiday column.
pub(super) const NO_HOLIDAY: &str = "not a holiday";
/// Space-separated annotations, such as "observed", that many holidays share. The import does not take them as a sign
/// of a different kind of day.
pub(super) const NEUTRAL: &str = "observed substituteday substitute inlieu dayinlieu additionalday fullday";
/// Space-separated names of observances that phone calendars list beside public holidays, but on which hardly any bank
/// closes. A row with such a name is not assumed to be a day off.
const CUSTOMS: &str = "valentinesday halloween mothersday fathersday groundhogday aprilfoolsday taxday palmsunday ashwednesday muttertag \
    valentinstag aschermittwoch rosenmontag 母亲节 父亲节 情人节 元宵节 七夕 七夕节 教师节 植树节 立春 大寒 母の日 節分";
/// Words in the names of public holidays, which no list would call a working weekend.
const HOLIDAY_WORDS: &str = "easter christmas boxing newyear anzac australia waitangi canada independence labour labor \
    birthday remembrance veterans juneteenth holysaturday whitsun pentecost ostern ostersonntag pfingst weihnacht neujahr \
    tagderarbeit einheit allerheiligen reformation";
const WORK_WORDS: &str = "workday working open makeup 补班 補班 上班 工作日 调休 出勤 営業";
const DOUBT_WORDS: &str =
    "observance earlyclos closesearly closeearly halfday halfworking regional optional notapublicholiday 半天 半日";

/// Normalises text for comparison by lowercasing it and keeping only letters and digits.
pub(super) fn normalised(text: &str) -> String {
    xcron_types::text::plain(text)
        .chars()
        .filter(|c| c.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

pub(super) fn is_in(list: &str, text: &str) -> bool {
    let text = normalised(text);
    list.split(' ').any(|word| word == text)
}

fn has_any(list: &str, text: &str) -> bool {
    let text = normalised(text);
    list.split(' ').any(|word| text.contains(word))
}

pub(super) fn column(heading: &str) -> Column {
    if let Some((column, _)) = COLUMNS.iter().find(|(_, list)| is_in(list, heading)) {
        return *column;
    }

    let is_name = normalised(heading).starts_with("name") || is_in("localname holidayname", heading);
    if is_name { Column::Name } else { Column::Unknown }
}

pub(super) fn day_type(cell: &str) -> Option<DayType> {
    DAY_TYPE_WORDS
        .iter()
        .find(|(_, list)| is_in(list, cell))
        .map(|(day_type, _)| *day_type)
}

/// The kind of day for a comma-separated list such as `Public,Bank`. An item that means a day off takes precedence.
pub(super) fn day_type_of_comma_list(list: &str) -> Option<DayType> {
    list.split(',')
        .filter_map(day_type)
        .min_by_key(|day_type| *day_type != DayType::DayOff)
}

pub(super) fn yes_or_no(cell: &str) -> Option<bool> {
    let is_yes =
        is_in("true yes y 1 wahr ja vrai oui verdadero 是 x", cell) || ["○", "〇", "●", "✓", "✔"].contains(&cell);
    (is_yes || is_in("false no n 0 falsch nein faux non falso 否", cell)).then_some(is_yes)
}

/// Splits a name such as `元旦（休）`, `国庆节 补班` or `Epiphany (regional holiday)` at brackets and other separators.
pub(super) fn parts(name: &str) -> impl Iterator<Item = &str> {
    let has_spaced_words = !name.contains(|c| ('\u{4e00}'..='\u{9fff}').contains(&c));
    name.split(move |c: char| "()（）[]【】「」:：,，".contains(c) || c == ' ' && !has_spaced_words)
        .flat_map(|part| part.split(" - "))
}

/// Finds the type of day that a part of a name states, as in "Epiphany (regional holiday)". `is_weekend` says whether
/// the named date falls on the weekend.
///
/// Returns `None` if no part states the type of that date, or if the parts disagree.
pub(super) fn day_type_in_name(name: &str, is_weekend: bool) -> Option<DayType> {
    let mut day_types = parts(name).filter_map(day_type_of_name_part);
    let first = day_types.next()?;
    if day_types.any(|other| other != first) {
        return None;
    }

    // A holiday's name may announce a workday on another date, as in "National Day (work on 11 October)". That does not
    // make the holiday itself a workday. Nobody marks a weekday as a workday, and Chinese dates have 月 ("month").
    if first == DayType::Workday && (!is_weekend || name.contains('月')) {
        return None;
    }
    Some(first)
}

/// The type of day that one part of a name states, either as a known word or as a Chinese phrase for a make-up workday.
fn day_type_of_name_part(part: &str) -> Option<DayType> {
    /// "Make-up work" in simplified and in traditional Chinese, and "go to work".
    const WORK_ENDINGS: [&str; 3] = ["补班", "補班", "上班"];
    const NEGATION: char = '不';

    if let Some(known_type) = day_type(part) {
        return Some(known_type);
    }

    let says_work = WORK_ENDINGS.iter().any(|ending| part.ends_with(ending)) && !part.contains(NEGATION);
    says_work.then_some(DayType::Workday)
}

/// Whether a text mentions further days: a duration, as in `共7天` (seven days in all), or a make-up workday.
pub(super) fn mentions_duration_or_make_up_day(text: &str) -> bool {
    let has_length = !text.contains('第')
        && text
            .split('天')
            .rev()
            .skip(1)
            .any(|before| before.ends_with(|c| ('2'..='9').contains(&c)));
    has_length || text.contains('月') && has_any("上班 补班 補班", text)
}

/// Whether a name suggests that its date may not be a full, nationwide day off.
pub(super) fn is_doubtful(name: &str, is_weekend: bool) -> bool {
    has_time_of_day(name)
        || lists_region_codes(name)
        || parts(name).any(|part| is_in(CUSTOMS, part))
        || has_any(DOUBT_WORDS, name)
        || (is_weekend && has_any(WORK_WORDS, name))
}

pub(super) fn names_known_holiday(name: &str) -> bool {
    has_any(HOLIDAY_WORDS, name) && !has_any(WORK_WORDS, name)
}

/// Whether a name has a time such as `1 p.m.`
fn has_time_of_day(name: &str) -> bool {
    let compact = name.to_ascii_lowercase().replace([' ', '.'], "");
    compact
        .as_bytes()
        .windows(3)
        .any(|window| matches!(window, [b'0'..=b'9', b'a' | b'p', b'm']))
}

/// Whether a name has several codes in brackets, as in `Epiphany (BW, BY)`.
fn lists_region_codes(name: &str) -> bool {
    let Some((_, bracketed)) = name.split_once('(') else {
        return false;
    };

    let is_code = |word: &&str| (2..=3).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_uppercase());
    bracketed.split([' ', ',', '/', ')']).filter(is_code).count() > 1
}
