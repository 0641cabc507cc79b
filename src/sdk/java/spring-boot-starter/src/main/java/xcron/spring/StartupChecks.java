package xcron.spring;

import java.lang.reflect.Method;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.annotation.MergedAnnotations;

/**
 * Stops the application from starting if code that was migrated from another scheduler would lose or repeat work, or
 * run it at another time. Other libraries' types are matched by name, because they are not dependencies.
 */
final class StartupChecks {
    private static final Set<String> UNDERSTOOD_RESULTS = Set.of("void", "Void", "ResponseEntity", "ProblemDetail");

    private StartupChecks() { }

    /** Checks a handler for another scheduler's annotations and return types, unless {@code unchecked} names it. */
    static void checkHandler(String name, Method method, Set<String> unchecked) {
        if (unchecked.contains(name)) {
            return;
        }

        List<String> annotations = MergedAnnotations.from(method, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY)
                .stream().map(annotation -> annotation.getType().getSimpleName()).toList();
        if (annotations.contains("SchedulerLock")) {
            throw refusal(name, method + " still has @SchedulerLock. A call that ShedLock skips would be recorded "
                    + "as done. Remove the annotation: xcron gives each run to one instance");
        }
        for (String other : List.of("Scheduled", "XxlJob")) {
            if (annotations.contains(other)) {
                throw refusal(name, method + " still has @" + other + ", so two schedulers would run it. Remove that "
                        + "annotation");
            }
        }

        String result = method.getReturnType().getSimpleName();
        if (!UNDERSTOOD_RESULTS.contains(result)) {
            throw refusal(name, method + " returns " + result + ", which xcron ignores, so a returned failure would "
                    + "be recorded as done. Return void, and throw an exception to fail");
        }
    }

    /** Refuses weekdays and a missing time zone that other schedulers read differently. */
    static void checkSchedule(JobSchedule job, ZoneId jvmZone) {
        String[] parts = job.cron().strip().split("\\s+");
        // Quartz takes weekdays only with "?" as the day of the month. The number in "FRI#3" is not a weekday.
        if (parts.length >= 6 && parts[3].equals("?") && parts[5].matches(".*(?<!#)\\d.*")
                && !job.fields().contains("\"dialect\"")) {
            throw new IllegalStateException("the job " + job.id() + " has the numeric weekdays " + parts[5] + ". In "
                    + "@Scheduled 1 is Monday, but in Quartz and XXL-JOB it is Sunday. Write names, such as MON-FRI");
        }

        if (job.lacksZone() && !jvmZone.normalized().equals(ZoneOffset.UTC)) {
            throw new IllegalStateException("the job " + job.id() + " has no zone. It would run in UTC, but "
                    + "@Scheduled, Quartz and XXL-JOB use the JVM's zone. Set zone = \"" + jvmZone
                    + "\" or zone = \"UTC\"");
        }
    }

    /** Refuses any handler, for an application that has no servlet server to run it. */
    static void refuseUnservedHandlers(ConfigurableListableBeanFactory beans) {
        Stream.of(XcronJob.class, XcronTimer.class, XcronCallback.class)
                .flatMap(annotation -> HandlerMethod.find(beans, annotation).stream())
                .findFirst().ifPresent(found -> {
                    throw new IllegalStateException(found.method() + " would never run: xcron needs a servlet server. "
                            + "Add spring-boot-starter-web, or in a test or a command set xcron.enabled=false");
                });
    }

    private static IllegalStateException refusal(String name, String reason) {
        return new IllegalStateException(reason + ". To start anyway, set xcron.unchecked-handlers=" + name);
    }
}
