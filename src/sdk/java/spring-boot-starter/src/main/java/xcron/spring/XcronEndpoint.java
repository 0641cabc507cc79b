package xcron.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.env.Environment;
import xcron.Definition;
import xcron.Handler;
import xcron.MemoryStore;
import xcron.Receiver;
import xcron.RunStore;
import xcron.Schedules;
import xcron.Xcron;

/** Serves the handlers, declares their tasks once the application is ready, and ends their jobs at shutdown. */
final class XcronEndpoint
        implements SmartInitializingSingleton, SmartLifecycle, ApplicationListener<ApplicationReadyEvent> {
    private final ConfigurableListableBeanFactory beans;
    private final Environment environment;
    private final XcronProperties properties;
    private Handlers handlers;
    private Receiver receiver;
    private Schedules schedules;
    private volatile boolean isRunning;

    XcronEndpoint(ConfigurableListableBeanFactory beans, Environment environment, XcronProperties properties) {
        this.beans = beans;
        this.environment = environment;
        this.properties = properties;
    }

    @Override
    public void afterSingletonsInstantiated() {
        handlers = new Handlers(beans, environment, properties);
        // After its last handler was removed, an application with a secret still tells the tasks how to end.
        if (handlers.routes.isEmpty() && !properties.secret().matches("\\s*(whsec_[A-Za-z0-9+/]{4,}={0,2}[\\s,]*)+")) {
            return;
        }

        String subject = properties.signWith().isEmpty() ? "URL" : properties.signWith();
        XcronProperties.require(properties.secret().strip().startsWith("whsec_"),
                "xcron.secret to the output of `xcron secret " + subject + "`");
        handlers.addTimersWithoutHandlers();
        boolean needsStore = !handlers.routes.values().stream().allMatch(Handler::deduplicates);
        RunStore store = needsStore ? beans.getBean(RunStore.class) : new MemoryStore();
        Xcron client = beans.getBean(Xcron.class);
        receiver = properties.batchConcurrency() == null ? new Receiver(properties.secret(), client, store)
                : new Receiver(properties.secret(), client, store, properties.batchConcurrency());
    }

    void serve(HttpServletRequest request, HttpServletResponse response) throws IOException {
        String path = request.getRequestURI();
        String name = path.substring(path.lastIndexOf('/') + 1);
        Handler handler = handlers.routes.get(name);
        Receiver.Reply reply = new Receiver.Reply(404, "{\"detail\":\"this instance has no handler of that name\"}");
        if (receiver != null) {
            Map<String, String> headers = new HashMap<>();
            Collections.list(request.getHeaderNames()).forEach(key -> headers.put(key, request.getHeader(key)));
            byte[] body = readBody(request);
            reply = handler == null ? receiver.handleUnknown(name, headers, body)
                    : receiver.handle(handler, headers, body, response::setHeader);
        }

        response.setStatus(reply.status());
        response.setContentType("application/json");
        response.getOutputStream().write(reply.body().getBytes(StandardCharsets.UTF_8));
    }

    /** Reads the body, up to one byte more than the receiver accepts. */
    private static byte[] readBody(HttpServletRequest request) throws IOException {
        InputStream input = request.getInputStream();
        // A read of unknown length allocates 16 KiB, so a small body is first read by its declared length.
        int declared = Math.clamp(request.getContentLengthLong(), 0, Receiver.BODY_BYTES_MAX);
        byte[] start = input.readNBytes(declared + 1);
        if (start.length <= declared) {
            return start;
        }

        // The body is chunked, or a filter has replaced it with a longer one.
        var body = new ByteArrayOutputStream();
        body.writeBytes(start);
        body.writeBytes(input.readNBytes(Receiver.BODY_BYTES_MAX + 1 - start.length));
        return body.toByteArray();
    }

    @Override
    public void onApplicationEvent(ApplicationReadyEvent event) {
        if (schedules == null && !handlers.tasks.isEmpty() && hasServer()) {
            Map<String, Definition> tasks = new HashMap<>();
            handlers.tasks.forEach((id, task) -> tasks.put(id, task.get()));
            // Applications that shared an owner would delete each other's tasks.
            String name = environment.getProperty("spring.application.name", properties.signWith());
            XcronProperties.require(!name.isEmpty(), "spring.application.name, which marks this application's tasks");
            String owner = "spring:" + name;
            schedules = new Schedules(beans.getBean(Xcron.class), owner.replaceAll("[^\\w.:-]", "-"), tasks);
        }
    }

    /** Whether a real servlet server is running. A test with a mock server must not change a real cluster's tasks. */
    private boolean hasServer() {
        return !beans.getBean("servletContext").getClass().getSimpleName().contains("Mock");
    }

    @Override
    public void start() {
        isRunning = true;
        if (receiver != null) {
            receiver.reopen();
        }
    }

    /** Ends running jobs gracefully. Spring calls this before it stops the web server and the connection pool. */
    @Override
    public void stop() {
        isRunning = false;
        if (schedules != null) {
            schedules.close();
        }
        if (receiver != null) {
            receiver.close(properties.grace());
        }
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }
}
