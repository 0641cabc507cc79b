package shop;

import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Consumer;
import xcron.Definition;
import xcron.Handler;
import xcron.MemoryStore;
import xcron.Receiver;
import xcron.Xcron;

/** xcron's SDK on its default settings. */
final class SdkQueue implements Queue {
    private final Xcron client = new Xcron(System.getenv("XCRON_API"));
    private final boolean isBatched;

    SdkQueue(boolean isBatched) {
        this.isBatched = isBatched;
    }

    @Override
    public void create(Price price, Instant due) {
        Definition task = Definition.at(due).to(Server.PRICE_URL).body(price);
        client.create(price.sku(), isBatched ? task.with("/callback/batch", Map.of()) : task);
    }

    @Override
    public void serve(Consumer<Price> change) throws Exception {
        Receiver receiver = new Receiver(System.getenv("WEBHOOK_SECRET"), client, new MemoryStore());
        Handler handler = run -> change.accept(run.body(Price.class));

        Server.start((request, response) -> {
            Map<String, String> headers = new HashMap<>();
            Collections.list(request.getHeaderNames()).forEach(name -> headers.put(name, request.getHeader(name)));
            byte[] body = Server.readBody(request);

            Receiver.Reply reply = receiver.handle(handler, headers, body, response::setHeader);

            response.setStatus(reply.status());
            response.setContentType("application/json");
            response.getOutputStream().write(reply.body().getBytes(StandardCharsets.UTF_8));
        });
    }
}
