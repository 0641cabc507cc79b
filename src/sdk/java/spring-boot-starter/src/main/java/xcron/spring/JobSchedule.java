package xcron.spring;

import java.time.Duration;
import java.time.ZoneId;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.format.datetime.standard.DurationFormatterUtils;
import xcron.Definition;

/** The attributes of an {@link XcronJob} that say when it runs, with placeholders resolved. Unset ones are empty. */
record JobSchedule(String id, String cron, String fixedDelay, String every, String zone, String calendar,
        String period, String fields) {
    private static final Duration INTERVAL_MIN = Duration.ofSeconds(1);
    /** A bound that keeps the conversion to milliseconds from overflowing. */
    private static final Duration INTERVAL_MAX = Duration.ofDays(36_500);
    /** An interval that the node counts in the calendar of the job's zone. */
    private static final Pattern CALENDAR_INTERVAL = Pattern.compile("[1-9]\\d*(d|w|mo)");
    /** A cron expression that restricts only seconds and minutes. */
    private static final Pattern EVERY_HOUR = Pattern.compile("@hourly|(\\S+\\s+)?\\S+(\\s+[*?]){4}");

    /** Returns a definition with the kind of schedule and its zone. Throws if the attributes cannot work together. */
    Definition toDefinition() {
        long kinds = Stream.of(cron, fixedDelay, every).filter(text -> !text.isEmpty()).count();
        boolean isMissing = kinds == 0 && !fields.contains("\"schedule\"");
        if (kinds > 1 || isMissing) {
            throw refusal("must set exactly one of cron, fixedDelay and every");
        }

        if (!fixedDelay.isEmpty()) {
            refuseWithFixedDelay("calendar", calendar);
            refuseWithFixedDelay("period", period);
            return inZone(Definition.fixedDelay(parseInterval("fixedDelay", fixedDelay)));
        }

        StartupChecks.checkSchedule(this, ZoneId.systemDefault());
        if (CALENDAR_INTERVAL.matcher(every.strip()).matches()) {
            return inZone(Definition.every(every.strip()));
        }
        if (!every.isEmpty()) {
            return inZone(Definition.every(parseInterval("every", every)));
        }
        return inZone(Definition.cron(cron, "UTC"));
    }

    /** Whether the job names no time zone, although its hours or days depend on one. */
    boolean lacksZone() {
        if (!zone.isEmpty() || fields.contains("\"timezone\"") || cron.contains("TZ=")) {
            return false;
        }
        if (!calendar.isEmpty() || !period.isEmpty() || fields.contains("\"exclude\"")) {
            return true;
        }
        return every.isEmpty() && !EVERY_HOUR.matcher(cron.strip()).matches();
    }

    private Definition inZone(Definition task) {
        return zone.isEmpty() ? task : task.with("/schedule/timezone", zone);
    }

    private void refuseWithFixedDelay(String attribute, String value) {
        if (!value.isEmpty()) {
            throw refusal("cannot combine fixedDelay with " + attribute + ". Remove " + attribute + ", or use cron");
        }
    }

    private Duration parseInterval(String attribute, String text) {
        String setting = "has " + attribute + " = \"" + text + "\"";
        Duration interval;
        try {
            interval = DurationFormatterUtils.detectAndParse(text.strip());
        } catch (IllegalArgumentException e) {
            throw refusal(setting + ", which is not a duration. Write it like 5s, PT5S or 5000");
        }

        if (interval.compareTo(INTERVAL_MIN) < 0 || interval.compareTo(INTERVAL_MAX) > 0) {
            throw refusal(setting + ", but it must be from one second to 100 years. A plain number means milliseconds");
        }
        return interval;
    }

    private IllegalStateException refusal(String reason) {
        return new IllegalStateException("the job " + id + " " + reason);
    }
}
