<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>example.ticketing</groupId>
    <artifactId>ticketing-parent</artifactId>
    <version>${revision}</version>
  </parent>
  <artifactId>ticketing-compare</artifactId>
  <description>A benchmark of the Java client beside Redisson and a bare socket</description>

  <properties>
    <module.name>example.ticketing.compare</module.name>
  </properties>

  <dependencies>
    <dependency>
      <groupId>example.ticketing</groupId>
      <artifactId>ticketing-client</artifactId>
      <version>${revision}</version>
    </dependency>
    <dependency>
      <groupId>example.ticketing</groupId>
      <artifactId>ticketing-client</artifactId>
      <version>${revision}</version>
      <type>test-jar</type>
    </dependency>
    <dependency>
      <groupId>org.redisson</groupId>
      <artifactId>redisson</artifactId>
      <version>4.9.0</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-nop</artifactId>
      <version>2.0.20</version>
    </dependency>
  </dependencies>
</project>
