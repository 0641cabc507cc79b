package xcron.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Declares a recurring task, and runs the method for it as a long job: in the background, with heartbeats, and with its
 * result reported to xcron. String attributes may contain Spring property placeholders.
 *
 * <p>Set exactly one of {@link #cron}, {@link #fixedDelay} and {@link #every}.
 */
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface XcronJob {
    /** The task's id. Default: the method's name, so set it before you rename the method. */
    String id() default "";

    /** The cron expression: five fields as in a crontab, or six as in {@code @Scheduled}. */
    String cron() default "";

    /**
     * The time from the end of one run to the start of the next, at least a second. Write it as for
     * {@code @Scheduled}'s {@code fixedDelayString}: "5s", "PT5S", or "5000" for milliseconds.
     */
    String fixedDelay() default "";

    /** The time between due times, like {@code @Scheduled}'s {@code fixedRate}. Write it as for {@link #fixedDelay}. */
    String every() default "";

    /** A time zone, such as "Asia/Shanghai". Default: UTC, with a warning if the JVM has another zone. */
    String zone() default "";

    /** The name of an existing xcron calendar. If set, the job runs only on that calendar's business days. */
    String calendar() default "";

    /** Makes the job run once for each period of this length: "day", "business_day", "week" or "month". */
    String period() default "";

    /** How long a run may take. */
    String timeout() default "1h";

    /** Retries a run that has failed. Set it if the method is transactional, or otherwise safe to repeat. */
    boolean rerun() default false;

    /** Any other fields of the task, as a JSON object. */
    String fields() default "{}";

    /** Raise the version to store this definition again, which undoes an edit that was made by hand. */
    int version() default 1;
}
