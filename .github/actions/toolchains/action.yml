name: Install the toolchains
description: Installs what tests/lib/install-deps expects in PATH. That script fetches clang, CMake and Python itself.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2 # for MinIO and its client, which Debian lacks
      with:
        init-shell: none
    - name: Install Node.js
      shell: bash
      run: |
        micromamba create --yes --prefix /opt/node --channel conda-forge nodejs=26
        ln -s /opt/node/bin/node /opt/node/bin/npm /usr/local/bin
    - uses: actions/setup-go@v6
      with:
        go-version-file: client/bindings/go/go.mod
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - name: Install Maven
      shell: bash
      run: |
        apt-get install -y --no-install-recommends maven # It is too old, but can fetch its successor.
        cd /opt
        mvn --batch-mode dependency:unpack -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory=/opt
        echo /opt/apache-maven-3.10.3/bin >> "$GITHUB_PATH"
