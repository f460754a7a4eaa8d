// The parts of prism-code-editor that the console uses. `build` turns this into bundle.js and bundle.css.

import "prism-code-editor/layout.css";
import "prism-code-editor/prism/languages/javascript";
import "prism-code-editor/prism/languages/json";
import "prism-code-editor/prism/languages/sql";
import "prism-code-editor/languages/clike";
import "prism-code-editor/languages/json";
import "prism-code-editor/languages/sql";

export { createEditor } from "prism-code-editor";
export { defaultKeymap, editHistory, editorCommands } from "prism-code-editor/commands";
export { highlightBracketPairs } from "prism-code-editor/highlight-brackets";
export { matchBrackets } from "prism-code-editor/match-brackets";
