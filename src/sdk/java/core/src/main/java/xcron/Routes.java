package xcron;

import java.util.regex.Pattern;

/** Knows which API routes take a namespace parameter. A test compares this with the OpenAPI document. */
final class Routes {
    private static final Pattern UNSCOPED = Pattern.compile("\\w+ /(?!v1/|xcron/)|(PUT|PATCH) /v1/namespaces/"
            + "|\\w+ /v1/(activity|audit|backup|clock/|cluster|default-quota|limits|reports|whoami)");

    private Routes() { }

    static boolean takesNamespace(String method, String target) {
        return !UNSCOPED.matcher(method + " " + target).lookingAt();
    }
}
