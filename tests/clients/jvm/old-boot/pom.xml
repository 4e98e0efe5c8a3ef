<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dedup</groupId>
    <artifactId>dedup-parent</artifactId>
    <version>0.5.0</version>
    <relativePath>../../../../shared/pom.xml</relativePath>
  </parent>
  <artifactId>dedup-old-boot-tests</artifactId>
  <description>An application that run.sh starts on older versions of Spring Boot.</description>

  <properties>
    <!-- A property of its own, because overriding spring-boot.version would also change the starter's POM. -->
    <old-boot.version>${spring-boot.version}</old-boot.version>
  </properties>

  <dependencyManagement>
    <dependencies>
      <dependency>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-dependencies</artifactId>
        <version>${old-boot.version}</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
    </dependencies>
  </dependencyManagement>

  <dependencies>
    <dependency>
      <groupId>dedup</groupId>
      <artifactId>dedup-spring-boot-starter</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter-web</artifactId>
    </dependency>
  </dependencies>
</project>
