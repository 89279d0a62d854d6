//! Checks the names in a parsed template, and inserts calls to hidden functions.

use gotmpl::parse::{BranchNode, CommandNode, Expr, ListNode, Node, PipeNode, Pos, SmolStr};

/// The function through which every value passes. Users cannot write its name.
pub const VALUE: &str = "<value>";
/// The function that formats a value for the output.
pub const TEXT: &str = "<text>";
/// The function that calls a method of a time or duration.
pub const METHOD: &str = "<method>";

/// Maximum number of methods in a row, each of which nests the tree.
const METHODS_MAX: usize = 3;

/// The functions that `gotmpl` or the expander provide.
const OTHER_FUNCTIONS: &str =
    "and or not len index slice call eq ne lt le gt ge match reReplaceAll query now externalURL pathPrefix";

/// Adapts one tree. Returns whether it calls `query`. Fails if it uses an unknown function or variable, as Go does.
pub fn adapt(tree: &mut ListNode) -> Result<bool, String> {
    let mut walk = Walk { variables: vec!["$".into()], has_query: false };
    walk.list(tree).map(|()| walk.has_query)
}

struct Walk {
    /// The variables in scope.
    variables: Vec<SmolStr>,
    has_query: bool,
}

fn call(pos: Pos, function: &str) -> CommandNode {
    CommandNode { pos, args: vec![Expr::Identifier(pos, function.into())] }
}

fn pipe_of(pos: Pos, commands: Vec<CommandNode>) -> PipeNode {
    PipeNode { pos, decl: Vec::new(), commands, is_assign: false }
}

/// Turns `x.Method args` into a call of [`METHOD`], for up to `depth` methods in a row.
fn with_methods(mut command: CommandNode, depth: usize) -> CommandNode {
    let pos = command.pos;
    let Some(Expr::Field(_, fields) | Expr::Variable(_, _, fields) | Expr::Chain(_, _, fields)) =
        command.args.first_mut()
    else {
        return command;
    };
    let Some(name) = fields
        .pop_if(|name| depth > 0 && super::times::METHODS.split(' ').any(|known| known == name.as_str()))
    else {
        return command;
    };
    let receiver = match command.args.remove(0) {
        Expr::Field(_, fields) if fields.is_empty() => Expr::Dot(pos),
        Expr::Chain(_, inner, fields) if fields.is_empty() => *inner,
        other => Expr::Pipe(
            pos,
            pipe_of(pos, vec![with_methods(CommandNode { pos, args: vec![other] }, depth - 1)]),
        ),
    };
    command.args.splice(
        ..0,
        [Expr::Identifier(pos, METHOD.into()), Expr::String(pos, name.as_str().into()), receiver],
    );
    command
}

impl Walk {
    fn list(&mut self, list: &mut ListNode) -> Result<(), String> {
        for node in &mut list.nodes {
            match node {
                Node::Action(action) => {
                    self.pipe(&mut action.pipe)?;
                    if action.pipe.decl.is_empty() {
                        action.pipe.commands.push(call(action.pos, TEXT));
                    }
                }
                Node::If(branch) | Node::Range(branch) | Node::With(branch) => self.branch(branch)?,
                Node::Template(template) => match &mut template.pipe {
                    Some(pipe) => self.pipe(pipe)?,
                    // Recursion must count against the budget.
                    None => template.pipe = Some(pipe_of(template.pos, vec![call(template.pos, VALUE)])),
                },
                Node::List(list) => self.list(list)?,
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
            }
        }
        Ok(())
    }

    fn branch(&mut self, branch: &mut BranchNode) -> Result<(), String> {
        let outer = self.variables.len();
        self.pipe(&mut branch.pipe)?;
        self.list(&mut branch.body)?;
        branch.else_body.iter_mut().try_for_each(|body| self.list(body))?;
        self.variables.truncate(outer);
        Ok(())
    }

    fn pipe(&mut self, pipe: &mut PipeNode) -> Result<(), String> {
        for mut command in std::mem::take(&mut pipe.commands) {
            let pos = command.pos;
            for (index, argument) in command.args.iter_mut().enumerate() {
                self.expr(argument)?;
                if index > 0
                    && matches!(
                        argument,
                        Expr::Dot(_) | Expr::Field(..) | Expr::Variable(..) | Expr::Chain(..)
                    )
                {
                    let read = CommandNode { pos, args: vec![argument.clone()] };
                    *argument = Expr::Pipe(
                        pos,
                        pipe_of(pos, vec![with_methods(read, METHODS_MAX), call(pos, VALUE)]),
                    );
                }
            }
            pipe.commands.extend([with_methods(command, METHODS_MAX), call(pos, VALUE)]);
        }
        self.variables.extend(pipe.decl.iter().cloned());
        Ok(())
    }

    fn expr(&mut self, expr: &mut Expr) -> Result<(), String> {
        match expr {
            Expr::Variable(_, name, _) if !self.variables.contains(name) => {
                Err(format!("undefined variable {name:?}"))
            }
            Expr::Identifier(_, name) => {
                self.has_query |= name.as_str() == "query";
                let own = super::functions::ALL.iter().map(|(name, _)| *name);
                match own.chain(OTHER_FUNCTIONS.split(' ')).any(|known| known == name.as_str()) {
                    true => Ok(()),
                    false => Err(format!("function {name:?} not defined")),
                }
            }
            Expr::Pipe(_, pipe) => self.pipe(pipe),
            Expr::Chain(_, inner, _) => self.expr(inner),
            _ => Ok(()),
        }
    }
}
