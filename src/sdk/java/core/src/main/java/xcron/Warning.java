package xcron;

import java.lang.System.Logger.Level;
import java.util.concurrent.atomic.AtomicBoolean;

/** A warning about a lasting condition. Repeats are logged at debug level, so that they do not flood the log. */
final class Warning {
    private final AtomicBoolean isLogged = new AtomicBoolean();

    void log(String message) {
        Background.LOG.log(isLogged.getAndSet(true) ? Level.DEBUG : Level.WARNING, message);
    }
}
