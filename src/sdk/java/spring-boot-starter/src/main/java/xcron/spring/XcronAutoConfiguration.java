package xcron.spring;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.net.http.HttpClient;
import java.security.KeyStore;
import java.security.KeyStoreException;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import javax.net.ssl.X509TrustManager;
import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.SslStoreBundle;
import org.springframework.boot.ssl.pem.PemSslStoreBundle;
import org.springframework.boot.ssl.pem.PemSslStoreDetails;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.Ordered;
import org.springframework.core.env.Environment;
import org.springframework.transaction.PlatformTransactionManager;
import xcron.Database;
import xcron.MemoryStore;
import xcron.RunStore;
import xcron.SqlStore;
import xcron.Timers;
import xcron.Xcron;

/** The starter's beans. Those that need a database are made only if a handler or a bean asks for them. */
@AutoConfiguration
@EnableConfigurationProperties(XcronProperties.class)
public class XcronAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    Xcron xcron(XcronProperties properties) {
        Xcron client = properties.caFile().isEmpty() || !properties.enabled()
                ? new Xcron(properties.api()) : new Xcron(properties.api(), trusting(properties.caFile()));
        return client.withToken(properties.token()).withNamespace(properties.namespace());
    }

    /**
     * Returns an HTTP client that trusts the file's CAs and the JVM's. The JVM's are kept, because XCRON_CA_FILE may
     * have been set only for the command line, and also sets this property.
     */
    private static HttpClient trusting(String caFile) {
        try {
            KeyStore trusted = new PemSslStoreBundle(null, PemSslStoreDetails.forCertificate(caFile)).getTrustStore();
            var jvm = (X509TrustManager) SslBundle.of(SslStoreBundle.NONE).getManagers().getTrustManagers()[0];
            for (X509Certificate authority : jvm.getAcceptedIssuers()) {
                trusted.setCertificateEntry("jvm-" + trusted.size(), authority);
            }
            return HttpClient.newBuilder().connectTimeout(Duration.ofSeconds(3)).executor(Runnable::run)
                    .sslContext(SslBundle.of(SslStoreBundle.of(null, null, trusted)).createSslContext()).build();
        } catch (KeyStoreException | RuntimeException e) {
            throw new IllegalStateException("set xcron.ca-file to a readable file of PEM certificates: " + caFile, e);
        }
    }

    @Bean
    @Lazy(false)
    SmartInitializingSingleton xcronStartupCheck(ConfigurableListableBeanFactory beans, XcronProperties properties) {
        return () -> {
            if (!properties.enabled()) {
                System.getLogger("xcron").log(System.Logger.Level.WARNING,
                        "xcron.enabled is false: this process declares no jobs and runs no handlers");
            } else if (!beans.containsBean("xcronEndpoint")) {
                StartupChecks.refuseUnservedHandlers(beans);
            }
        };
    }

    @Bean
    @Lazy
    SpringDatabase xcronDatabase(DataSource source, PlatformTransactionManager manager) {
        return new SpringDatabase(source, manager);
    }

    @Bean
    @Lazy
    @ConditionalOnMissingBean
    RunStore xcronStore(XcronProperties properties, ObjectProvider<DataSource> sources,
            ObjectProvider<SpringDatabase> database) throws Exception {
        if (properties.store() == XcronProperties.Store.MEMORY || sources.getIfAvailable() == null) {
            return new MemoryStore();
        }
        SqlStore store = new SqlStore(database.getObject(), properties.lease());
        if (properties.createTables()) {
            store.createTable();
        }
        // Fail at startup if the table is missing, instead of at the first run.
        store.checkTable();
        return store;
    }

    @Bean
    @Lazy
    XcronTimers xcronTimers(XcronProperties properties, Xcron client, SpringDatabase database, Environment environment,
            ConfigurableApplicationContext context, ObjectProvider<XcronShards<?>> declaredShards) throws Exception {
        XcronShards<?> shards = declaredShards.getIfAvailable(XcronShards::single);
        Timers.Options options = properties.timers().options();

        Map<String, Timers> byRoute = new HashMap<>();
        for (String route : shards.routes()) {
            Database shard = shards.database(route, database);
            Timers timers = properties.enabled()
                    ? new Timers(client, shard, properties.urlOf(route, environment), properties.signWith(), options)
                    : Timers.offline(shard, options);
            timers.registerWhen(context::isRunning);
            configure(timers, properties);
            byRoute.put(route, timers);
        }
        return new XcronTimers(byRoute, shards, database);
    }

    private static void configure(Timers timers, XcronProperties properties) throws Exception {
        if (properties.timers().concurrency() != null) {
            timers.setConcurrency(properties.timers().concurrency());
        }
        if (properties.timers().processConcurrency() != null) {
            timers.setProcessConcurrency(properties.timers().processConcurrency());
        }
        if (properties.createTables()) {
            timers.createTable();
        }
    }

    /** Spring creates this factory early to learn its type, so it must not need another bean yet. */
    @Bean
    @Conditional(HealthIndicatorFactory.IsEnabled.class)
    @ConditionalOnProperty(name = "xcron.enabled", matchIfMissing = true)
    @ConditionalOnMissingBean(name = {"xcronHealthIndicator", "xcronHealthContributor"})
    static HealthIndicatorFactory xcronHealthIndicator(ObjectProvider<Xcron> client) {
        return new HealthIndicatorFactory(new ConnectionStatus(client::getObject));
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    @ConditionalOnProperty(name = "xcron.enabled", matchIfMissing = true)
    static class Web {
        @Bean
        @Lazy(false)
        XcronEndpoint xcronEndpoint(
                ConfigurableListableBeanFactory beans, Environment environment, XcronProperties properties) {
            return new XcronEndpoint(beans, environment, properties);
        }

        /**
         * Serves callbacks early in the filter chain, before another filter can consume the signed body or demand a
         * login. The signature authenticates the request.
         */
        @Bean
        FilterRegistrationBean<Filter> xcronFilter(XcronEndpoint endpoint) {
            FilterRegistrationBean<Filter> filter = new FilterRegistrationBean<>((request, response, chain) ->
                    endpoint.serve((HttpServletRequest) request, (HttpServletResponse) response));
            filter.addUrlPatterns(XcronProperties.PATH + "*");
            filter.setOrder(Ordered.HIGHEST_PRECEDENCE + 10);
            return filter;
        }
    }
}
