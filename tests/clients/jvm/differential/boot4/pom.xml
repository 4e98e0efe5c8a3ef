<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dedup</groupId>
    <artifactId>dedup-differential-test</artifactId>
    <version>0.5.0</version>
  </parent>
  <artifactId>dedup-differential-test-boot4</artifactId>

  <properties>
    <spring-boot.version>4.2.1</spring-boot.version>
    <kafka.group>org.springframework.boot</kafka.group>
    <kafka.artifact>spring-boot-starter-kafka</kafka.artifact>
    <rabbitmq.artifact>spring-boot-starter-rabbitmq</rabbitmq.artifact>
    <stream.version>5.1.1</stream.version>
    <boot.name>boot4</boot.name>
    <mybatis-spring.version>4.1.0</mybatis-spring.version>
  </properties>
</project>
