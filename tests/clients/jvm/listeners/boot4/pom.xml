<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dedup</groupId>
    <artifactId>dedup-listener-tests</artifactId>
    <version>0.5.0</version>
  </parent>
  <artifactId>dedup-listener-tests-boot4</artifactId>

  <properties>
    <spring-boot.version>4.2.1</spring-boot.version>
    <excluded.tests>none</excluded.tests>
    <kafka.group>org.springframework.boot</kafka.group>
    <kafka.artifact>spring-boot-starter-kafka</kafka.artifact>
    <mybatis-starter.version>4.1.0</mybatis-starter.version>
    <rabbitmq.artifact>spring-boot-starter-rabbitmq</rabbitmq.artifact>
    <modulith.version>2.1.1</modulith.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>tools.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-flyway</artifactId>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-liquibase</artifactId>
      <scope>test</scope>
    </dependency>
  </dependencies>
</project>
