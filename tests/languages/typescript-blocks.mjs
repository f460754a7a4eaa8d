// Fails unless each code block of a language in a page is in one of the files that a test runs.
//
//   node typescript-blocks.mjs PAGE LANGUAGE FILE...
//
// Indentation and empty lines are ignored. The lines of a shell block need not be adjacent in the file, and may be
// redirected there, because the test checks the result of each command.

import { readFileSync } from "node:fs";

const [page, language, ...files] = process.argv.slice(2);

/** A block in any other language would not be checked by any call. */
const LANGUAGES = ["ts", "sh", "json", "text"];

function linesOf(text) {
  const lines = text.split("\n").map((line) => line.trim());
  return lines.filter((line) => line !== "");
}

function contains(file, block) {
  if (language === "sh") {
    return block.every((command) => file.some((line) => line === command || line.startsWith(`${command} >`)));
  }
  return `\n${file.join("\n")}\n`.includes(`\n${block.join("\n")}\n`);
}

const contents = files.map((file) => linesOf(readFileSync(file, "utf8")));
const problems = [];
let checked = 0;
for (const [, blockLanguage, block] of readFileSync(page, "utf8").matchAll(/^ *```(.*)\n([^]*?)^ *```$/gm)) {
  if (!LANGUAGES.includes(blockLanguage)) problems.push(`a block has the unknown language "${blockLanguage}"`);
  if (blockLanguage !== language) continue;
  checked++;
  if (!contents.some((file) => contains(file, linesOf(block)))) {
    problems.push(`this block is not in ${files.join(" or ")}:\n${block}`);
  }
}
if (checked === 0) problems.push(`there is no block of ${language}`);

for (const problem of problems) console.error(`${page}: ${problem}`);
process.exitCode = problems.length > 0 ? 1 : 0;
