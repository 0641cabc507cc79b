package xcron.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Marks the method that handles the callbacks of tasks whose URL ends in /xcron/NAME, where NAME is this annotation's
 * value. The method may take a {@link xcron.Run}, and the body. The runs may also come as batches or long jobs.
 */
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface XcronCallback {
    String value();
}
