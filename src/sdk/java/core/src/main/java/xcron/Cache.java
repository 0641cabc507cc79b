package xcron;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/** Thread-safe collections that forget their oldest entry when they are full. */
final class Cache {
    private static final int ENTRIES_MAX = 1_000;

    private Cache() { }

    static <K, V> Map<K, V> map() {
        return Collections.synchronizedMap(new LinkedHashMap<K, V>() {
            @Override
            protected boolean removeEldestEntry(Map.Entry<K, V> eldest) {
                return size() > ENTRIES_MAX;
            }
        });
    }

    static <T> Set<T> set() {
        return Collections.newSetFromMap(map());
    }
}
