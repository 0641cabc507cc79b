package xcron.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.slf4j.MDC;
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
import xcron.Handler;
import xcron.Run;
import xcron.junit.TestNode;

/** An application with a fixed-delay job, called by a real node. */
@SpringBootTest(webEnvironment = SpringBootTest.WebEnvironment.RANDOM_PORT, properties = "poll.seconds=5")
@DirtiesContext
@Timeout(120)
class RunningJobTest {
    @RegisterExtension
    static final TestNode NODE = new TestNode("2027-01-01T00:00:00Z");
    static final Duration DELAY = Duration.ofSeconds(5);

    @Configuration
    @ImportAutoConfiguration({TomcatServletWebServerAutoConfiguration.class, DispatcherServletAutoConfiguration.class,
        XcronAutoConfiguration.class})
    static class Shop {
        volatile Handler work;

        @XcronJob(fixedDelay = "#{${poll.seconds} * 1000}")
        void poll(Run run) throws Exception {
            work.handle(run);
        }

        @XcronCallback("plain")
        void plain(Run run) throws Exception {
            work.handle(run);
        }
    }

    @Autowired Shop shop;
    @LocalServerPort int port;

    @DynamicPropertySource
    static void configure(DynamicPropertyRegistry properties) {
        NODE.configure(properties::add);
    }

    /** Makes the application's handlers do the work. The result fails if the work throws. */
    CompletableFuture<Void> expectRun(Handler work) {
        CompletableFuture<Void> result = new CompletableFuture<>();
        shop.work = run -> {
            try {
                work.handle(run);
                result.complete(null);
            } catch (Throwable e) {
                result.completeExceptionally(e);
            }
        };
        return result;
    }

    void runJob(Handler work) throws Exception {
        CompletableFuture<Void> result = expectRun(work);
        NODE.advance(DELAY);
        result.get();
    }

    static void eventually(Callable<Boolean> condition) {
        await().atMost(Duration.ofSeconds(50)).until(condition);
    }

    static void checkLoggingContext(Run run) {
        assertThat(MDC.getCopyOfContextMap()).isEqualTo(Map.of("xcron_task", run.task(), "xcron_run", run.id()));
    }

    @Test
    void aFailureDoesNotStopTheFixedDelay() {
        shop.work = run -> {
            throw new IllegalStateException("the ledger is locked");
        };

        Instant start = NODE.now();
        assertThat(NODE.advance(DELAY.multipliedBy(2))).extracting(TestNode.Attempt::at)
                .containsExactly(start.plusSeconds(5), start.plusSeconds(10));
    }

    @Test
    void aLogLineShowsWhileTheJobRuns() throws Exception {
        runJob(run -> {
            run.log("账本");
            eventually(() -> NODE.client().getLiveOutput("poll").at("/0/output").asText().equals("账本\n"));
        });
    }

    @Test
    void outputOfAnotherClaimantIsNotKept() throws Exception {
        runJob(run -> {
            String token = run.header("xcron-report-url").replaceAll(".*/", "");
            assertThat(NODE.client().sendJobOutput(token, "one\n", 1, "other")).isFalse();
        });
    }

    @Test
    void aJobHasItsIdsInTheLoggingContext() throws Exception {
        runJob(RunningJobTest::checkLoggingContext);
    }

    @Test
    void aCallbackHasItsIdsInTheLoggingContext() throws Exception {
        CompletableFuture<Void> result = expectRun(RunningJobTest::checkLoggingContext);
        String url = "http://127.0.0.1:" + port + "/xcron/plain";

        NODE.client().put("once", Definition.after(Duration.ZERO).to(url, "test"));
        NODE.advance(Duration.ZERO);
        result.get();
    }
}
