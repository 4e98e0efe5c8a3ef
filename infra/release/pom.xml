<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <groupId>dedup</groupId>
  <artifactId>dedup-java</artifactId>
  <version>0.5.0</version>
  <packaging>pom</packaging>
  <description>The Java libraries and the Kafka relay of a dedup release.</description>

  <modules>
    <module>../../shared</module>
    <module>../../services/kafka-relay</module>
  </modules>

  <properties>
    <!-- No module inherits from this POM, so the Maven repository does not need it. -->
    <maven.deploy.skip>true</maven.deploy.skip>
  </properties>

  <build>
    <plugins>
      <plugin>
        <groupId>org.cyclonedx</groupId>
        <artifactId>cyclonedx-maven-plugin</artifactId>
        <version>2.9.3</version>
        <configuration>
          <schemaVersion>1.6</schemaVersion>
          <outputFormat>json</outputFormat>
          <outputDirectory>${project.basedir}/../../target</outputDirectory>
          <outputName>dedup-java.cdx</outputName>
          <skipAttach>true</skipAttach>
          <skipNotDeployed>false</skipNotDeployed>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
