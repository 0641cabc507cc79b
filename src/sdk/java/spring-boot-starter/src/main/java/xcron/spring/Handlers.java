package xcron.spring;

import java.sql.Connection;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.config.EmbeddedValueResolver;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.env.Environment;
import xcron.Definition;
import xcron.Handler;
import xcron.Run;
import xcron.RunStore;
import xcron.SqlStore;
import xcron.Timer;
import xcron.Timers;

/**
 * Finds the application's {@code @XcronJob}, {@code @XcronCallback} and {@code @XcronTimer} methods. Holds their
 * handlers by route name, and the tasks that the jobs declare.
 */
final class Handlers {
    static final String TIMERS = "timers";

    final Map<String, Handler> routes = new HashMap<>();
    final Map<String, Supplier<Definition>> tasks = new HashMap<>();

    private final ConfigurableListableBeanFactory beans;
    private final Environment environment;
    private final XcronProperties properties;

    Handlers(ConfigurableListableBeanFactory beans, Environment environment, XcronProperties properties) {
        this.beans = beans;
        this.environment = environment;
        this.properties = properties;
        HandlerMethod.forEach(beans, XcronJob.class, this::addJob);
        HandlerMethod.forEach(beans, XcronCallback.class,
                (found, method) -> add(found.value(), handler(found.value(), method, run -> { })));
        HandlerMethod.forEach(beans, XcronTimer.class, this::addTimer);
    }

    /**
     * Serves the timers' routes after the last {@code @XcronTimer} was removed. The bean still puts the task of
     * reconcile, so deleting that task would not end its failures.
     */
    void addTimersWithoutHandlers() {
        if (beans.containsSingleton("xcronTimers")) {
            beans.getBean(XcronTimers.class).byRoute().forEach(routes::putIfAbsent);
        }
    }

    private void add(String route, Handler handler) {
        if (!route.matches("[\\w.:-]{1,64}") || route.equals(TIMERS) || routes.putIfAbsent(route, handler) != null) {
            throw new IllegalStateException("\"" + route + "\" is taken, or is not 1 to 64 letters, digits and ._:-");
        }
    }

    /** Wraps an annotated method as a handler. {@code verify} runs first, and throws to reject a run. */
    private Handler handler(String name, HandlerMethod method, Consumer<Run> verify) {
        StartupChecks.checkHandler(name, method.method(), properties.uncheckedHandlers());
        Handler plain = run -> {
            verify.accept(run);
            method.call(run, run::body);
        };
        if (!(beans.getBean(RunStore.class) instanceof SqlStore store)
                || method.transaction() == null || !method.joinsTransaction()) {
            return plain;
        }
        SpringDatabase database = beans.getBean(SpringDatabase.class);
        return new Handler() {
            @Override
            public void handle(Run run) throws Exception {
                database.transaction(method.transaction(), tx -> {
                    store.handleAndMarkDone(tx, run, plain);
                    return null;
                });
            }

            @Override
            public boolean isTransactional() {
                return true;
            }
        };
    }

    private void addTimer(XcronTimer annotation, HandlerMethod method) {
        StartupChecks.checkHandler(annotation.value(), method.method(), properties.uncheckedHandlers());
        if (!method.joinsTransaction()) {
            throw new IllegalStateException(method.method() + " must join the timer's transaction: "
                    + "give it a plain @Transactional");
        }

        Timers.TimerHandler handler = new Timers.TimerHandler() {
            @Override
            public void handle(Connection tx, Timer timer) throws Exception {
                method.call(timer, timer::body);
            }

            @Override
            public void check(Timer timer) {
                method.arguments(timer, timer::body);
            }
        };

        beans.getBean(XcronTimers.class).byRoute().forEach((route, timers) -> {
            timers.handler(annotation.value(), handler);

            Handler previous = routes.put(route, timers);
            if (previous != null && previous != timers) {
                throw new IllegalStateException("rename the handler \"" + route + "\": a shard's timers have its URL");
            }
        });
    }

    private void addJob(XcronJob job, HandlerMethod method) {
        if (!Stream.of(method.method().getParameterTypes()).allMatch(Run.class::equals)) {
            throw new IllegalStateException(method.method() + " may take only a Run");
        }
        String id = job.id().isEmpty() ? method.method().getName() : resolve(job.id());
        add(id, handler(id, method, run -> {
            // Check that the signed body names this job and period, because the signature covers neither the request's
            // path nor its period header.
            if (!run.body(Map.class).equals(body(id, run.period()))) {
                throw new IllegalArgumentException("the request was signed for another job or period");
            }
        }));
        Definition task = define(id, job);
        Supplier<String> url = properties.urlOf(id, environment);
        tasks.put(id, () -> task.to(url.get(), properties.signWith()));
    }

    private Definition define(String id, XcronJob job) {
        Duration timeout = DurationStyle.detectAndParse(resolve(job.timeout()));
        String calendar = resolve(job.calendar());
        String period = resolve(job.period());
        String fields = resolve(job.fields());
        JobSchedule schedule = new JobSchedule(id, evaluate(job.cron()), evaluate(job.fixedDelay()),
                evaluate(job.every()), evaluate(job.zone()), calendar, period, fields);

        Definition task = schedule.toDefinition()
                .longJob(timeout, Collections.min(List.of(timeout, Duration.ofMinutes(1))))
                .with("/callback/completion/rerun", job.rerun()).merge(fields)
                .with("/labels/version", String.valueOf(job.version())).body(body(id, null));
        task = calendar.isEmpty() ? task : task.calendar(calendar);
        return period.isEmpty() ? task
                : task.period(period).with("/callback/template", true).body(body(id, "{{period}}"));
    }

    private static Map<String, String> body(String id, String period) {
        return period == null ? Map.of("job", id) : Map.of("job", id, "period", period);
    }

    /** Resolves placeholders and then SpEL expressions, as {@code @Scheduled} does. */
    private String evaluate(String text) {
        String value = new EmbeddedValueResolver(beans).resolveStringValue(resolve(text));
        return Objects.toString(value, "");
    }

    private String resolve(String text) {
        return environment.resolveRequiredPlaceholders(text);
    }
}
