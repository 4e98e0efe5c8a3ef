<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dedup</groupId>
    <artifactId>dedup-web-tests</artifactId>
    <version>0.5.0</version>
  </parent>
  <artifactId>dedup-web-tests-boot4</artifactId>

  <properties>
    <spring-boot.version>4.2.1</spring-boot.version>
    <excluded.tests>**/Boot3*.java</excluded.tests>
    <web.starter>spring-boot-starter-webmvc</web.starter>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-webmvc-test</artifactId>
      <scope>test</scope>
    </dependency>
  </dependencies>
</project>
