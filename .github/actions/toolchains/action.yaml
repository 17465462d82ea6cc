name: toolchains
description: Installs the compilers and runtimes that the tests need. scripts/bootstrap installs Rust.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v5
      with:
        python-version-file: .python-version
    - uses: actions/setup-go@v5
      with:
        go-version-file: tests/histories/checker/go.mod
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: 25
    # The runner's default compiler does not know -std=gnu23.
    - shell: bash
      run: |
        sudo apt-get update
        sudo apt-get install --yes gcc-14
        sudo ln --symbolic --force /usr/bin/gcc-14 /usr/local/bin/cc
    - shell: bash
      env:
        MAVEN: 3.10.3
      run: |
        curl --fail --location "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$MAVEN/apache-maven-$MAVEN-bin.tar.gz" |
          tar --extract --gzip --directory "$RUNNER_TEMP"
        echo "$RUNNER_TEMP/apache-maven-$MAVEN/bin" >>"$GITHUB_PATH"
