name: Toolchains
description: Installs the toolchains that the Rust image lacks, and micromamba for the remaining tools.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    # actions/setup-python has no builds for Debian, so this takes conda-forge's, as the suites do.
    - name: Install Python
      shell: bash
      run: |
        . tests/support/lib.sh
        python=$(find_python)
        ln -s "$python" /usr/local/bin/
        ln -s "$python" /usr/local/bin/python3
    - uses: actions/setup-go@v6
      with:
        go-version-file: shared/client-go/go.mod
        cache: false
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - name: Install Maven
      shell: bash
      run: |
        version=3.10.3
        curl -fsSL "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$version/apache-maven-$version-bin.tar.gz" | tar -xz -C /opt
        echo "/opt/apache-maven-$version/bin" >>"$GITHUB_PATH"
