package shop;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.Base64;
import java.util.Map;
import java.util.function.Consumer;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** The SDK's ceiling for single requests: its HTTP libraries with no retries, and no check but the signature's. */
final class BareQueue implements Queue {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final URI tasks = URI.create(System.getenv("XCRON_API") + "/v1/tasks");
    private final HttpClient http =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).executor(Runnable::run).build();

    @Override
    public void create(Price price, Instant due) throws IOException, InterruptedException {
        byte[] task = JSON.writeValueAsBytes(Map.of(
                "id", price.sku(),
                "schedule", Map.of("at", due.toString()),
                "callback", Map.of("url", Server.PRICE_URL, "body", price)));
        HttpRequest request = HttpRequest.newBuilder(tasks).header("content-type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofByteArray(task)).build();

        byte[] response = http.send(request, HttpResponse.BodyHandlers.ofByteArray()).body();
        if (!JSON.readTree(response).has("revision")) {
            throw new IOException("a create failed: " + new String(response, StandardCharsets.UTF_8));
        }
    }

    @Override
    public void serve(Consumer<Price> change) throws Exception {
        byte[] key = Base64.getDecoder().decode(System.getenv("WEBHOOK_SECRET").substring("whsec_".length()));

        Server.start((request, response) -> {
            byte[] body = Server.readBody(request);
            String prefix = request.getHeader("webhook-id") + "." + request.getHeader("webhook-timestamp") + ".";
            byte[] signature = Base64.getDecoder().decode(request.getHeader("webhook-signature").substring("v1,".length()));

            if (MessageDigest.isEqual(sign(key, prefix, body), signature)) {
                change.accept(JSON.readValue(body, Price.class));
            } else {
                response.setStatus(401);
            }
        });
    }

    private static byte[] sign(byte[] key, String prefix, byte[] body) {
        try {
            Mac mac = Mac.getInstance("HmacSHA256");
            mac.init(new SecretKeySpec(key, "HmacSHA256"));
            mac.update(prefix.getBytes(StandardCharsets.UTF_8));
            return mac.doFinal(body);
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException(e);
        }
    }
}
