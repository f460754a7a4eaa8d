// Compiles the package. npm runs this when an application installs the package from a path, but does not
// install the compiler first.

import { execSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";

// The settings of the outer npm, such as --omit=dev, --global or --dry-run, are not meant for this package.
const install = "npm ci --ignore-scripts --include=dev --include=optional --global=false --dry-run=false --prefix=.";

function packagesOf(lockFile) {
  return existsSync(lockFile) ? JSON.parse(readFileSync(lockFile, "utf8")).packages : {};
}

const installed = packagesOf("node_modules/.package-lock.json");
const required = Object.entries(packagesOf("package-lock.json")).filter(([path, { optional }]) => path && !optional);
if (required.some(([path, { version }]) => installed[path]?.version !== version)) {
  execSync(install, { stdio: ["ignore", process.stderr, process.stderr] });
}
execSync("tsc", { stdio: ["ignore", process.stderr, process.stderr] });
