package xcron.spring;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.function.Supplier;
import xcron.Database;

/**
 * Describes the shards or tenants behind a routing data source. With this bean, each database has its own timers and
 * callback URL, and an {@link XcronTimer} runs in the database in which it was scheduled.
 *
 * <ul>
 * <li>Each database needs both tables, and has its own limits. Jobs and the SQL store use the default database.
 * <li>The list is read at startup. Deploy a new key to all instances before its database takes orders.
 * <li>Routing between a primary and its read replicas needs no bean, provided that a read-write transaction reaches
 * the primary by default.
 * </ul>
 *
 * @param <K> the type of the data source's lookup keys
 */
public final class XcronShards<K> {
    private final List<K> keys;
    private final List<String> routes = new ArrayList<>();
    private final Supplier<K> current;
    private final Consumer<K> select;

    /**
     * Creates the description.
     *
     * @param keys one lookup key for each database. The first keeps the URL {@code /xcron/timers}, so it should be the
     *     default database. The others get {@code /xcron/timers-KEY}
     * @param current returns the current thread's key, or null if it has none
     * @param select sets the current thread's key. It is also called to restore the previous key, which may be null
     */
    public XcronShards(List<K> keys, Supplier<K> current, Consumer<K> select) {
        this.keys = List.copyOf(keys);
        this.current = Objects.requireNonNull(current);
        this.select = Objects.requireNonNull(select);

        List<String> names = keys.stream().map(Object::toString).toList();
        if (names.isEmpty() || new HashSet<>(names).size() < names.size()) {
            throw new IllegalArgumentException("XcronShards needs at least one key, and each key once: " + names);
        }

        for (String name : names) {
            if (!name.matches("[\\w.-]{1,57}")) {
                throw new IllegalArgumentException("the shard \"" + name + "\" becomes part of a URL, so its key "
                        + "needs 1 to 57 letters, digits and ._-");
            }
            routes.add(routes.isEmpty() ? Handlers.TIMERS : Handlers.TIMERS + "-" + name);
        }
    }

    /** Describes an application with one database. */
    static XcronShards<String> single() {
        return new XcronShards<>(List.of("default"), () -> null, key -> { });
    }

    List<String> routes() {
        return routes;
    }

    /** The route of the current shard. An unlisted key gets the first, whose stamps reveal another database. */
    String currentRoute() {
        K key = current.get();
        int index = key == null ? -1 : keys.indexOf(key);
        return routes.get(Math.max(index, 0));
    }

    /** Returns a database that selects the route's shard first, because a transaction keeps its first connection. */
    Database database(String route, Database routing) {
        K key = keys.get(routes.indexOf(route));
        return new Database() {
            @Override
            public <T> T transaction(Work<T> work) throws Exception {
                K previous = current.get();
                select.accept(key);
                try {
                    return routing.transaction(work);
                } finally {
                    select.accept(previous);
                }
            }
        };
    }
}
