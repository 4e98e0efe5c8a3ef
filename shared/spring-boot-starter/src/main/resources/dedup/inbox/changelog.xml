<?xml version="1.0" encoding="UTF-8"?>
<databaseChangeLog xmlns="http://www.liquibase.org/xml/ns/dbchangelog"
    xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://www.liquibase.org/xml/ns/dbchangelog
        http://www.liquibase.org/xml/ns/dbchangelog/dbchangelog-latest.xsd"
    logicalFilePath="dedup/inbox/changelog.xml">
  <changeSet id="inbox-mysql" author="dedup" dbms="mysql,mariadb" runOnChange="true">
    <sqlFile path="dedup/inbox/mysql/R__dedup_inbox.sql"/>
    <rollback>DROP TABLE dedup_inbox</rollback>
  </changeSet>
  <changeSet id="inbox-postgresql" author="dedup" dbms="postgresql" runOnChange="true">
    <sqlFile path="dedup/inbox/postgresql/R__dedup_inbox.sql"/>
    <rollback>DROP TABLE dedup_inbox</rollback>
  </changeSet>
</databaseChangeLog>
