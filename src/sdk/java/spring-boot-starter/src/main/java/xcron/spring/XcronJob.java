package xcron.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Declares a recurring task, and runs the method for it as a long job: in the background, with heartbeats, and with its
 * result reported to xcron. String attributes may contain Spring property placeholders.
 *
 * <p>Set exactly one of {@link #cron}, {@link #fixedDelay} and {@link #every}. The method may take a {@link xcron.Run}.
 *
 * <h2>Deploys</h2>
 * When an instance is ready, it creates or updates the task, and then checks it every 10 seconds. The application fails
 * to start if xcron rejects the task, but starts normally if xcron is unreachable.
 * <ul>
 * <li>A new definition replaces the stored one at once. It stays while any instance with that definition is running,
 * so an old instance that restarts during a rolling deploy changes nothing.
 * <li>After a rollback, the earlier definition returns 30 seconds to two minutes after the last newer instance has
 * stopped. Instances agree on this through the task's label {@code declared}, which changes about twice a minute while
 * two definitions are running.
 * <li>An edit by hand stays until the annotation changes. A paused task stays paused. A deleted task is created again.
 * <li>A task that has used up its {@code max_runs} stays finished, whatever changes, until you delete it.
 * <li>The task's owner is "spring:" followed by the application's name.
 * </ul>
 *
 * <h2>Shutdown</h2>
 * Running jobs get {@code xcron.grace} to finish. They are then cancelled, and get five more seconds. A job that still
 * runs is rolled back if it has a plain {@code @Transactional} and the SQL store. With {@link #rerun}, another instance
 * then runs it, and without, it is an open failure. Any other job becomes an open failure that is in doubt. It is not
 * rerun, because part of its work may be done.
 */
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface XcronJob {
    /** The task's id. Default: the method's name, so set it before you rename the method. */
    String id() default "";

    /** The cron expression: five fields as in a crontab, or six as in {@code @Scheduled}. */
    String cron() default "";

    /**
     * The time from the end of one run, even a failed one, to the start of the next: at least a second. Write it as for
     * {@code @Scheduled}'s {@code fixedDelayString}: "5s", "PT5S", or "5000" for milliseconds. A SpEL expression must
     * give the same value in every instance. Starting an instance neither runs the job nor restarts the delay.
     *
     * <p>The application fails to start if this meets {@link #calendar}, {@link #period} or another option that cannot
     * work with it.
     */
    String fixedDelay() default "";

    /**
     * The time between due times, like {@code @Scheduled}'s {@code fixedRate}. Write it as for {@link #fixedDelay}.
     * "1d", "2w" and "3mo" keep the local time in {@link #zone}. Months need a {@code start_at} in the schedule.
     */
    String every() default "";

    /** A time zone, such as "Asia/Shanghai". Default: UTC. On a JVM in another zone, fixed hours and days need it. */
    String zone() default "";

    /** The name of an existing xcron calendar. If set, the job runs only on that calendar's business days. */
    String calendar() default "";

    /**
     * Makes the job run once for each such period: "hour", "day", "business_day", "week" or "month". For the 1st of
     * each month, use the cron "0 1 1 * *" and "month". {@code xcron task run ID --period PERIOD} runs one by hand.
     */
    String period() default "";

    /** How long a run may take. xcron notices a dead instance sooner, after a minute. */
    String timeout() default "1h";

    /**
     * Retries a run that has failed, which otherwise waits for a person. Set it if the method is transactional, or
     * otherwise safe to repeat.
     */
    boolean rerun() default false;

    /** Any other fields of the task, as a JSON object. */
    String fields() default "{}";

    /** Raise the version to store this definition again, which undoes an edit that was made by hand. */
    int version() default 1;
}
