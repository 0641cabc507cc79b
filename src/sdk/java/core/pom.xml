<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>xcron</groupId>
    <artifactId>xcron-parent</artifactId>
    <version>0.8.0</version>
  </parent>
  <artifactId>xcron</artifactId>
  <dependencies>
    <!--
      Jackson stays at 2. Its JsonNode is in the API (Xcron.get, Xcron.request, Timer.json), and Jackson 3 moves that
      class to another package, which would break the callers. Spring Boot 3.5 manages only Jackson 2. Spring Boot 4
      manages both, and they work side by side, because the SDK has its own mapper.
    -->
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.datatype</groupId>
      <artifactId>jackson-datatype-jsr310</artifactId>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-api</artifactId>
      <scope>provided</scope>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <scope>provided</scope>
    </dependency>
    <dependency>
      <groupId>org.xerial</groupId>
      <artifactId>sqlite-jdbc</artifactId>
      <scope>provided</scope>
    </dependency>
  </dependencies>
  <build>
    <plugins>
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <configuration>
          <!-- SLF4J is optional, so these tests run without it. The starter's tests have it. -->
          <classpathDependencyExcludes><exclude>org.slf4j:slf4j-api</exclude></classpathDependencyExcludes>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
