package health;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import xcron.Xcron;

/** Tests the health indicator here, because this application is built with each supported version of Spring Boot. */
@SpringBootTest(webEnvironment = SpringBootTest.WebEnvironment.RANDOM_PORT, properties = {"server.address=127.0.0.1",
    "spring.datasource.url=jdbc:sqlite::memory:", "management.endpoint.health.show-details=always"})
class HealthTest {
    static final CompletableFuture<Void> MAY_CONNECT = new CompletableFuture<>();

    @Configuration
    @EnableAutoConfiguration
    static class Application {
        /** A client that hangs at first, and then reaches a server that is not xcron. */
        @Bean
        @Lazy
        Xcron brokenClient(Environment environment) {
            MAY_CONNECT.join();
            return new Xcron("http://127.0.0.1:" + environment.getProperty("local.server.port"));
        }
    }

    final HttpClient http = HttpClient.newHttpClient();
    @Value("http://127.0.0.1:${local.server.port}/actuator/health/xcron") String url;

    String probe() throws Exception {
        return http.send(HttpRequest.newBuilder(URI.create(url)).build(), HttpResponse.BodyHandlers.ofString()).body();
    }

    @Test
    @Timeout(180)
    void anOutageNeitherDelaysNorFailsTheProbe() throws Exception {
        try {
            assertThat(probe()).contains("\"UP\"", "\"unchecked\"");
        } finally {
            MAY_CONNECT.complete(null);
        }

        await().atMost(Duration.ofMinutes(2)).until(() -> probe().contains("\"failed\""));
        assertThat(probe()).contains("\"UP\"");
    }
}
