package shop;

import java.io.Serializable;
import java.time.Instant;
import java.util.function.Consumer;

/** A way to schedule prices and to receive them. */
interface Queue {
    record Price(String sku, int cents) implements Serializable { }

    void create(Price price, Instant due) throws Exception;

    /** Starts calling {@code change} for each price that is due. */
    void serve(Consumer<Price> change) throws Exception;
}
