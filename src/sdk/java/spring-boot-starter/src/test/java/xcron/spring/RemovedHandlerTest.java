package xcron.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.web.server.LocalServerPort;
import org.springframework.boot.tomcat.autoconfigure.servlet.TomcatServletWebServerAutoConfiguration;
import org.springframework.boot.webmvc.autoconfigure.DispatcherServletAutoConfiguration;
import org.springframework.context.annotation.Configuration;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import xcron.Definition;
import xcron.Xcron;
import xcron.junit.TestNode;

/** An application whose last annotation was removed, called by a real node. */
@SpringBootTest(webEnvironment = SpringBootTest.WebEnvironment.RANDOM_PORT)
@DirtiesContext
@Timeout(120)
class RemovedHandlerTest {
    @RegisterExtension
    static final TestNode NODE = new TestNode("2027-01-01T00:00:00Z");

    @Configuration
    @ImportAutoConfiguration({TomcatServletWebServerAutoConfiguration.class, DispatcherServletAutoConfiguration.class,
        XcronAutoConfiguration.class})
    static class Shop { }

    @Autowired Xcron client;
    @Autowired XcronProperties properties;
    @LocalServerPort int port;

    @DynamicPropertySource
    static void configure(DynamicPropertyRegistry registry) {
        NODE.configure(registry::add);
    }

    /** Runs a task that calls a removed handler, and returns its history. */
    String run(String id, String signWith) {
        String url = "http://127.0.0.1:" + port + "/xcron/clear";
        client.create(id, Definition.after(Duration.ofMinutes(1)).to(url, signWith).retry("none"));

        NODE.advance(Duration.ofMinutes(1));
        return client.request("GET", "/v1/tasks/" + id + "/fires", null).toString();
    }

    @Test
    void theFailureNamesTheCommandThatEndsTheTask() {
        assertThat(run("clearing", properties.signWith()))
                .contains("has no handler", "run: xcron task delete clearing --namespace default");
    }

    @Test
    void aRequestWithAnotherSignatureGetsNoCommand() {
        assertThat(run("foreign", "other")).contains("no handler of that name").doesNotContain("task delete");
    }
}
