// ESLint's recommended rules. Scripts and tests run in Node, and all other files in a browser.
import js from "@eslint/js";
import globals from "globals";

const inNode = ["**/scripts/**", "**/tests/**"];

export default [
  js.configs.recommended,
  { files: inNode, languageOptions: { globals: globals.node } },
  { ignores: inNode, languageOptions: { globals: globals.browser } },
];
