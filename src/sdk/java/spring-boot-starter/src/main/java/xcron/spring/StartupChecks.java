package xcron.spring;

import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.annotation.MergedAnnotations;

/**
 * Checks for common mistakes in code that was migrated from another scheduler. A mistake that would record undone work
 * as done stops the application from starting, and any other logs a warning. Other libraries' types are matched by
 * name, because they are not dependencies.
 */
final class StartupChecks {
    private static final Set<String> UNDERSTOOD_RESULTS = Set.of("void", "Void", "ResponseEntity", "ProblemDetail");

    private StartupChecks() { }

    /**
     * Checks a handler for another scheduler's annotations and return types. For handlers named in {@code unchecked},
     * errors become warnings.
     */
    static void checkHandler(String name, Method method, Set<String> unchecked) {
        List<String> annotations = MergedAnnotations.from(method, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY)
                .stream().map(annotation -> annotation.getType().getSimpleName()).toList();
        if (annotations.contains("SchedulerLock")) {
            refuse(name, unchecked, method + " still has @SchedulerLock. A call that ShedLock skips would be recorded "
                    + "as done. Remove the annotation: xcron gives each run to one instance");
        }
        String result = method.getReturnType().getSimpleName();
        String ignored = method + " returns " + result + ", which xcron ignores, so a returned failure would be "
                + "recorded as done. Return void, and throw an exception to fail";
        if (result.equals("ReturnT")) {
            refuse(name, unchecked, ignored);
        } else if (!UNDERSTOOD_RESULTS.contains(result)) {
            warn(ignored);
        }
        Stream.of("Scheduled", "XxlJob").filter(annotations::contains).forEach(other -> warn(method + " still has @"
                + other + ", so two schedulers may run it. Remove that annotation"));
    }

    /**
     * Warns of weekdays and time zones that other schedulers read differently. The arguments come from an {@link
     * XcronJob}, with placeholders resolved.
     */
    static void checkSchedule(String id, String cron, String zone, String fields, ZoneId jvmZone) {
        String[] parts = cron.strip().split("\\s+");
        // Quartz takes weekdays only with "?" as the day of the month. The number in "FRI#3" is not a weekday.
        if (parts.length == 6 && parts[3].equals("?") && parts[5].matches(".*(?<!#)\\d.*")
                && !fields.contains("\"dialect\"")) {
            warn("the job " + id + " has the numeric weekdays " + parts[5] + ". They are read as in @Scheduled, where "
                    + "1 is Monday, but in Quartz and XXL-JOB 1 is Sunday. Write names, such as MON-FRI");
        }
        if (zone.isEmpty() && !fields.contains("\"timezone\"") && !jvmZone.normalized().equals(ZoneOffset.UTC)) {
            warn("the job " + id + " has no zone, so it runs in UTC, but @Scheduled, Quartz and XXL-JOB use the JVM's "
                    + "zone. Set zone = \"" + jvmZone + "\" or zone = \"UTC\"");
        }
    }

    /**
     * Warns of handlers that cannot run without a servlet server. This is not an error, because a command or a test may
     * share its beans with the web application.
     */
    static void warnOfUnservedHandlers(ConfigurableListableBeanFactory beans) {
        Stream.of(XcronJob.class, XcronTimer.class, XcronCallback.class)
                .flatMap(annotation -> HandlerMethod.find(beans, annotation).stream())
                .forEach(found -> warn(found.method() + " never runs in this process, and no job is declared: xcron "
                        + "needs a servlet server. Add spring-boot-starter-web, or in a test set xcron.enabled=false"));
    }

    static void warn(String message) {
        System.getLogger("xcron").log(Level.WARNING, message);
    }

    private static void refuse(String name, Set<String> unchecked, String message) {
        if (!unchecked.contains(name)) {
            throw new IllegalStateException(message + ". To start anyway, set xcron.unchecked-handlers=" + name);
        }
        warn(message);
    }
}
