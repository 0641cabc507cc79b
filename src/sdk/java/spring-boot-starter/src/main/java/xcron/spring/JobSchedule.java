package xcron.spring;

import java.time.Duration;
import java.time.ZoneId;
import java.util.stream.Stream;
import org.springframework.format.datetime.standard.DurationFormatterUtils;
import xcron.Definition;

/** The attributes of an {@link XcronJob} that say when it runs, with placeholders resolved. Unset ones are empty. */
record JobSchedule(String id, String cron, String fixedDelay, String every, String zone, String calendar,
        String period, String fields) {
    private static final Duration INTERVAL_MIN = Duration.ofSeconds(1);
    /** A bound that keeps the conversion to milliseconds from overflowing. */
    private static final Duration INTERVAL_MAX = Duration.ofDays(36_500);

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

        boolean dependsOnZone = every.isEmpty() || !calendar.isEmpty() || !period.isEmpty();
        if (dependsOnZone) {
            StartupChecks.checkSchedule(id, cron, zone, fields, ZoneId.systemDefault());
        }

        if (!every.isEmpty()) {
            return inZone(Definition.every(parseInterval("every", every)));
        }
        return inZone(Definition.cron(cron, "UTC"));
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
