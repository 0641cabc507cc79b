#!/usr/bin/env bash
# Checks the Java SDK: Checkstyle, javac's lints and its tests. Then it tests the README's shop against the installed jars,
# outside the checkout, builds the application of the conformance suite, and tests the shop of the previous release's README.
# Usage: scripts/sdk-java.sh PROGRAM [SPRING_BOOT_VERSION]. Maven's repository is in the target folder.
# With INSTALL_ONLY=1, it only downloads the packages. With BUILD_ONLY=1, it runs no tests, and stops after the application.
set -euo pipefail
XCRON_BIN=$(realpath -e "${1:?usage: scripts/sdk-java.sh PROGRAM [SPRING_BOOT_VERSION]}")
export XCRON_BIN MAVEN_OPTS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC'
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CHECKOUT=$PWD
source scripts/previous-release.sh
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/sdk-java")
command -v mvn >/dev/null || { echo 'NOT RUN: the Java SDK needs a JDK, 25 or newer, and Maven' && exit; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

maven() {
    timeout 600 mvn -B -ntp -Dmaven.repo.local="$tools/repository" -DargLine="$MAVEN_OPTS" ${BUILD_ONLY:+-DskipTests} "$@" >"$work/log" 2>&1 ||
        { grep -vP '^\tat ' "$work/log" | tail -80 && exit 1; }
    [ -n "${INSTALL_ONLY:-}${BUILD_ONLY:-}" ] || grep -a 'Tests run:.* in ' "$work/log"
}

# Writes the examples of ../README.md into the current folder. Each example names its file in its first line.
write_examples() {
    mkdir -p src/{main,test}/java/{shop,sharded} src/main/resources
    awk '/^```/ { file = "" } file { print > file } /^(\/\/|#|--) (src\/[^ ]+|xcron\.yaml)$/ { file = $2 }' ../README.md
}

tar -C src/sdk/java --exclude target -c . | tar -C "$work" -x
cp -R tests/conformance/apps/java "$work/app"
cd "$work"
if [ -n "${INSTALL_ONLY:-}" ]; then
    wanted=$(cat pom.xml ./*/pom.xml | cksum)
    [ "$(cat "$tools/installed" 2>/dev/null)" != "$wanted" ] || exit 0
    sed -i 's|</modules>|<module>app</module>&|' pom.xml
    maven -Plint -Dmaven.main.skip -Dmaven.test.skip -Dmaven.install.skip -Dcheckstyle.skip install dependency:resolve
    echo "$wanted" >"$tools/installed"
    exit
fi
maven -Plint install

cd app
[ -z "${2:-}" ] || sed -i "0,/<version>[^<]*/s//<version>$2/" pom.xml
write_examples
rm -rf "$tools/conformance"
maven test dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$tools/conformance"
jar cf "$tools/conformance/app.jar" -C target/classes conformance
[ -z "${BUILD_ONLY:-}" ] || exit 0

# The examples of the previous release work with the SDK of that release, and compile and work with today's SDK.
mkdir -p "$work/release/src/sdk/java/app"
tar -xzf "$CHECKOUT"/tests/releases/*/sdks.tar.gz -C "$work/release"
follow_upgrade_steps "$work/release"
cd "$work/release/src/sdk/java/app"
cp "$work/app/pom.xml" .
write_examples
maven test
# As a module of the release's own build, the shop gets the release's classes.
version=$(grep -A1 '>xcron-parent<' ../pom.xml | tail -1)
sed -i "/>xcron-spring-boot-starter</{n;s|.*|$version|}" pom.xml
sed -i 's|</modules>|<module>app</module>&|' ../pom.xml
rm -r target
maven -f ../pom.xml test
