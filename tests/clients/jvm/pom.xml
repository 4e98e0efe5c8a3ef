<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dedup</groupId>
    <artifactId>dedup-parent</artifactId>
    <version>0.5.0</version>
    <relativePath>../../../shared/pom.xml</relativePath>
  </parent>
  <artifactId>dedup-jvm-tests</artifactId>
  <packaging>pom</packaging>
  <description>Builds every Java module together, so that tests install nothing in the local repository.</description>

  <modules>
    <module>../../../shared</module>
    <module>../../../services/kafka-relay</module>
    <module>../../../infra/examples/rocketmq</module>
    <module>../../../infra/examples/spring-shop</module>
    <module>../conformance/adapters/spring</module>
    <module>../payments/apps/spring</module>
    <module>../../support/java</module>
    <module>../../support/java/kafka</module>
    <module>../../support/java/rocketmq</module>
    <module>../survival/apps/spring</module>
    <module>bench</module>
    <module>differential</module>
    <module>listeners</module>
    <module>old-boot</module>
    <module>web</module>
  </modules>
</project>
