import { render } from "preact";
import { escapeRenderedText } from "./lib/bidi";
import { App } from "./shell/App";

escapeRenderedText();
render(<App />, document.getElementById("app")!);
