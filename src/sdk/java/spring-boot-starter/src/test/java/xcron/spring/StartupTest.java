package xcron.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.ZoneId;
import javax.sql.DataSource;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.slf4j.bridge.SLF4JBridgeHandler;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.flyway.autoconfigure.FlywayAutoConfiguration;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.pem.PemSslStoreBundle;
import org.springframework.boot.ssl.pem.PemSslStoreDetails;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.ApplicationContext;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.transaction.support.TransactionTemplate;
import xcron.Definition;
import xcron.Xcron;
import xcron.XcronException;
import xcron.junit.TestNode;

@ExtendWith(OutputCaptureExtension.class)
class StartupTest {
    /** scripts/sdk-java.sh builds a copy of the SDK, and names the checkout in this variable. */
    static final Path CHECKOUT = Path.of(System.getenv().getOrDefault("CHECKOUT", "../../../.."));
    static final AutoConfigurations STARTER = AutoConfigurations.of(XcronAutoConfiguration.class);

    final WebApplicationContextRunner bare = new WebApplicationContextRunner().withConfiguration(STARTER);
    final WebApplicationContextRunner shop = bare.withPropertyValues(
            "xcron.url=http://127.0.0.1:9000", "xcron.sign-with=shop", "xcron.secret=whsec_" + "A".repeat(32));

    /** As in an application, the SDK's log goes to Logback, which writes to the captured output. */
    @BeforeAll
    static void routeLog() {
        SLF4JBridgeHandler.removeHandlersForRootLogger();
        SLF4JBridgeHandler.install();
    }

    @Retention(RetentionPolicy.RUNTIME)
    @interface SchedulerLock { }

    record ReturnT(int code) { }

    static class Locked {
        @XcronJob(cron = "0 1 * * *", zone = "UTC")
        @SchedulerLock
        void clear() { }
    }

    static class Returning {
        @XcronCallback("clear")
        ReturnT clear() {
            return new ReturnT(500);
        }
    }

    static class Nightly {
        @XcronJob(cron = "0 1 * * *", zone = "UTC")
        void clear() { }
    }

    static class ScheduledTwice {
        @XcronJob(cron = "0 1 * * *", zone = "UTC")
        @Scheduled(cron = "0 0 1 * * *")
        void clear() { }
    }

    static class ReturningFalse {
        @XcronJob(cron = "0 1 * * *", zone = "UTC")
        boolean clear() {
            return false;
        }
    }

    static class Quartz {
        @XcronJob(cron = "0 0 1 ? * 2-6", zone = "UTC")
        void clear() { }
    }

    static String refusal(String cron, String zone, String period, ZoneId jvmZone) {
        JobSchedule job = new JobSchedule("a", cron, "", "", zone, "", period, "{}");
        return String.valueOf(catchThrowable(() -> StartupChecks.checkSchedule(job, jvmZone)));
    }

    static WebApplicationContextRunner withDatabase(WebApplicationContextRunner application, String url) {
        DataSource source = new DriverManagerDataSource(url);
        return application.withBean(DataSource.class, () -> source)
                .withBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(source));
    }

    static boolean scheduleAndCancel(ApplicationContext context) {
        XcronTimers timers = context.getBean(XcronTimers.class);
        return new TransactionTemplate(context.getBean(JdbcTransactionManager.class)).execute(status -> {
            timers.schedule("order-1", "release", Definition.after(Duration.ofHours(1)));
            return timers.cancel("order-1");
        });
    }

    @Test
    void aLeftoverLockIsRefused() {
        shop.withBean(Locked.class).run(context -> assertThat(context).getFailure()
                .hasMessageContainingAll("@SchedulerLock", "xcron.unchecked-handlers=clear"));
    }

    @Test
    void aReturnedFailureIsRefused() {
        shop.withBean(Returning.class).run(context -> assertThat(context).getFailure().hasMessageContaining("ReturnT"));
    }

    @Test
    void anUncheckedHandlerStarts() {
        shop.withBean(Locked.class).withPropertyValues("xcron.unchecked-handlers=clear")
                .run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void aSecondSchedulerIsRefused() {
        shop.withBean(ScheduledTwice.class)
                .run(context -> assertThat(context).getFailure().hasMessageContaining("still has @Scheduled"));
    }

    @Test
    void anIgnoredResultIsRefused() {
        shop.withBean(ReturningFalse.class)
                .run(context -> assertThat(context).getFailure().hasMessageContaining("returns boolean"));
    }

    @Test
    void numericWeekdaysFailTheStart() {
        shop.withBean(Quartz.class).run(context -> assertThat(context).getFailure().hasMessageContaining("MON-FRI"));
    }

    @ParameterizedTest
    @CsvSource({"0 0 1 ? * 2-6,true", "0 0 1 ? * 6#3,true", "0 0 1 ? * 2 2100,true", "0 0 1 ? * FRI#3,false",
        "0 0 1 * * 1,false", "0 1 * * 1,false"})
    void onlyWeekdaysThatQuartzReadsDifferentlyAreRefused(String cron, boolean isRefused) {
        assertThat(refusal(cron, "UTC", "", ZoneId.of("UTC")).contains("numeric weekdays")).isEqualTo(isRefused);
    }

    @ParameterizedTest
    @CsvSource({"0 1 * * *,'','',Asia/Shanghai,true", "0 0 1 * * *,'','',Europe/London,true",
        "0 * * * MON,'','',Asia/Shanghai,true", "0 * * * *,'',day,Asia/Shanghai,true",
        "0 1 * * *,'','',Etc/UTC,false", "0 1 * * *,UTC,'',Asia/Shanghai,false",
        "*/5 * * * *,'','',Asia/Shanghai,false", "0 */5 * * * ?,'','',Asia/Shanghai,false"})
    void aMissingZoneIsRefusedWhereItMatters(String cron, String zone, String period, ZoneId jvm, boolean isRefused) {
        assertThat(refusal(cron, zone, period, jvm).contains("has no zone")).isEqualTo(isRefused);
    }

    @Test
    void aJobWithoutAServletServerIsRefused() {
        var command = new ApplicationContextRunner().withConfiguration(STARTER).withBean(Nightly.class);
        command.run(context -> assertThat(context).getFailure().hasMessageContaining("clear() would never run"));
        command.withPropertyValues("xcron.enabled=false").run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void aDisabledStarterNeedsNoSettingsAndAcceptsH2() {
        withDatabase(bare, "jdbc:h2:mem:").withBean(Nightly.class)
                .withPropertyValues("xcron.enabled=false", "xcron.create-tables=true").run(context -> {
                    assertThat(context).doesNotHaveBean(XcronEndpoint.class);
                    assertThat(scheduleAndCancel(context)).isFalse();
                });
    }

    @Test
    void aDisabledStarterStillStoresTimers(@TempDir Path folder) {
        withDatabase(bare, "jdbc:sqlite:" + folder.resolve("shop.db"))
                .withPropertyValues("xcron.enabled=false", "xcron.create-tables=true")
                .run(context -> assertThat(scheduleAndCancel(context)).isTrue());
    }

    @Test
    void flywayCreatesBothTables(@TempDir Path folder) throws IOException {
        Files.copy(CHECKOUT.resolve("src/sdk/sql/sqlite.sql"), folder.resolve("V2__xcron.sql"));
        try (TestNode node = new TestNode("2027-01-01T00:00:00Z")) {
            // With a job, the start fails unless the table of runs exists.
            withDatabase(shop, "jdbc:sqlite:" + folder.resolve("shop.db")).withBean(Nightly.class)
                    .withBean(Xcron.class, node::client)
                    .withConfiguration(AutoConfigurations.of(FlywayAutoConfiguration.class))
                    .withPropertyValues("spring.flyway.locations=filesystem:" + folder)
                    .run(context -> assertThat(scheduleAndCancel(context)).isTrue());
        }
    }

    @Test
    void aMissingCaFileIsRefused() {
        bare.withPropertyValues("xcron.ca-file=missing.pem")
                .run(context -> assertThat(context).getFailure().hasMessageContaining("xcron.ca-file"));
    }

    @Test
    void aPrivateCaIsAConfigurationErrorUntilItsFileIsSet(CapturedOutput log) throws IOException {
        Path folder = CHECKOUT.resolve("tests/certificates");
        var identity = PemSslStoreDetails.forCertificate(folder + "/node.pem").withPrivateKey(folder + "/node.key");
        HttpsServer server = HttpsServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.setHttpsConfigurator(
                new HttpsConfigurator(SslBundle.of(new PemSslStoreBundle(identity, null)).createSslContext()));
        server.createContext("/", exchange -> {
            exchange.sendResponseHeaders(200, 1);
            exchange.getResponseBody().write('y');
            exchange.close();
        });
        server.start();
        try {
            var application = bare.withPropertyValues("xcron.api=https://127.0.0.1:" + server.getAddress().getPort());
            application.run(context -> assertThatThrownBy(() -> get(context)).isInstanceOf(XcronException.class));
            assertThat(log).contains("configuration error", "xcron.ca-file");
            application.withPropertyValues("xcron.ca-file=" + folder.resolve("ca.pem"))
                    .run(context -> assertThat(get(context)).isEqualTo("y"));
        } finally {
            server.stop(0);
        }
    }

    static String get(ApplicationContext context) {
        return context.getBean(Xcron.class).request("GET", "/readyz", null).asText();
    }
}
