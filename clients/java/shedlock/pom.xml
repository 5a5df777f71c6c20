<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>example.ticketing</groupId>
    <artifactId>ticketing-parent</artifactId>
    <version>${revision}</version>
  </parent>
  <artifactId>ticketing-shedlock</artifactId>
  <name>Ticketing for ShedLock</name>
  <description>A ShedLock provider for the Ticketing lock server</description>

  <properties>
    <module.name>example.ticketing.shedlock</module.name>
  </properties>

  <dependencies>
    <dependency>
      <groupId>example.ticketing</groupId>
      <artifactId>ticketing-client</artifactId>
      <version>${revision}</version>
    </dependency>
    <dependency>
      <groupId>net.javacrumbs.shedlock</groupId>
      <artifactId>shedlock-core</artifactId>
      <version>7.13.0</version>
    </dependency>
    <dependency>
      <groupId>example.ticketing</groupId>
      <artifactId>ticketing-client</artifactId>
      <version>${revision}</version>
      <type>test-jar</type>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>net.javacrumbs.shedlock</groupId>
      <artifactId>shedlock-test-support</artifactId>
      <version>6.6.1</version>
      <scope>test</scope>
    </dependency>
    <!-- For the example in docs/guide/schedulers.md. -->
    <dependency>
      <groupId>org.springframework.integration</groupId>
      <artifactId>spring-integration-core</artifactId>
      <version>7.2.1</version>
      <scope>test</scope>
    </dependency>
  </dependencies>
</project>
