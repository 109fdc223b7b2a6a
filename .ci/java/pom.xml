<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>almandine</groupId>
    <artifactId>parent</artifactId>
    <version>1</version>
    <relativePath>../../tests/data/pom.xml</relativePath>
  </parent>
  <artifactId>linter</artifactId>
  <dependencies>
    <dependency>
      <groupId>com.puppycrawl.tools</groupId>
      <artifactId>checkstyle</artifactId>
      <version>14.6.0</version>
    </dependency>
  </dependencies>
</project>
