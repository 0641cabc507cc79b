package shop;

import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.apache.catalina.Context;
import org.apache.catalina.LifecycleException;
import org.apache.catalina.connector.Connector;
import org.apache.catalina.startup.ExpandWar;
import org.apache.catalina.startup.Tomcat;

/** The shop's web server: Tomcat with its default of 200 threads, as in Spring Boot. */
final class Server {
    static final String PRICE_URL = "http://127.0.0.1:" + System.getenv("SHOP_PORT") + "/price";

    interface Route {
        void serve(HttpServletRequest request, HttpServletResponse response) throws IOException;
    }

    private Server() { }

    static byte[] readBody(HttpServletRequest request) throws IOException {
        return request.getInputStream().readNBytes(request.getContentLength());
    }

    static void start(Route price) throws IOException, LifecycleException {
        Logger.getLogger("").setLevel(Level.WARNING);
        Path folder = Files.createTempDirectory("shop");
        Runtime.getRuntime().addShutdownHook(new Thread(() -> ExpandWar.delete(folder.toFile())));

        Tomcat tomcat = new Tomcat();
        tomcat.setBaseDir(folder.toString());
        tomcat.setPort(Integer.parseInt(System.getenv("SHOP_PORT")));
        Connector connector = tomcat.getConnector();
        connector.setProperty("address", "127.0.0.1");
        connector.setThrowOnFailure(true);

        Context context = tomcat.addContext("", null);
        Tomcat.addServlet(context, "price", new HttpServlet() {
            @Override
            protected void doPost(HttpServletRequest request, HttpServletResponse response) throws IOException {
                price.serve(request, response);
            }
        }).addMapping("/price");
        tomcat.start();
    }
}
