#!/usr/bin/env bash
# Builds WORK/shop with the SDK of this checkout, and the libraries that pom.xml names.
# Usage: install.sh WORK
set -euo pipefail
work=$(realpath -m "${1:?usage: install.sh WORK}")
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
sdk=$here/../../../../../src/sdk/java

rm -rf "$work/build" "$work/jars"
mkdir -p "$work/build/shop"
tar -C "$sdk" --exclude target -c pom.xml core | tar -C "$work/build" -x
cp -R "$here/pom.xml" "$here/src" "$work/build/shop"
cd "$work/build"
# The parent's version and modules follow the SDK, so that a release needs no edit here.
version=$(grep -A1 '>xcron-parent<' pom.xml | tail -1)
sed -i "/>xcron-parent</{n;s|.*|$version|}" shop/pom.xml
sed -i 's|<module>spring-boot-starter<|<module>shop<|' pom.xml

MAVEN_OPTS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC' mvn -B -ntp -q -Dmaven.repo.local="$work/repository" -Dmaven.test.skip \
    package dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$work/jars"
cp shop/target/shop-*.jar "$work/jars"

# Every peer runs without the optimising compiler, which would compete with it for the CPU throughout a short trial.
cat >"$work/shop" <<'SCRIPT'
#!/bin/sh
exec java -XX:TieredStopAtLevel=1 -XX:+UseParallelGC -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
    -cp "$(dirname "$0")/jars/*" shop.Shop "$@"
SCRIPT
chmod +x "$work/shop"
