package xcron;

import org.slf4j.MDC;

/** Puts a run's ids into SLF4J's MDC, so that the application's own log lines can be searched by task and run. */
final class LoggingContext {
    private static final String TASK_KEY = "xcron_task";
    private static final String RUN_KEY = "xcron_run";
    private static final boolean HAS_SLF4J = hasSlf4j();

    private final String previousTask;
    private final String previousRun;

    private LoggingContext(Run run) {
        previousTask = replace(TASK_KEY, run.task());
        previousRun = replace(RUN_KEY, run.id());
    }

    /** Sets the ids for this thread. Does nothing if the application lacks SLF4J. */
    static LoggingContext enter(Run run) {
        return new LoggingContext(run);
    }

    /** Restores the previous values, because a server reuses its threads. */
    void leave() {
        replace(TASK_KEY, previousTask);
        replace(RUN_KEY, previousRun);
    }

    private static String replace(String key, String value) {
        if (!HAS_SLF4J) {
            return null;
        }

        String previous = MDC.get(key);
        if (value == null) {
            MDC.remove(key);
        } else {
            MDC.put(key, value);
        }
        return previous;
    }

    private static boolean hasSlf4j() {
        try {
            Class.forName("org.slf4j.MDC");
            return true;
        } catch (ClassNotFoundException | LinkageError e) {
            return false;
        }
    }
}
