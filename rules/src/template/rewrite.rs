//! Checks the names in a parsed template, and inserts calls to two hidden functions.

use gotmpl::parse::{BranchNode, CommandNode, Expr, ListNode, Node, PipeNode, Pos, SmolStr};

/// The function through which every value passes. Users cannot write its name.
pub const VALUE: &str = "<value>";
/// The function that formats a value for the output.
pub const TEXT: &str = "<text>";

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
                    *argument = Expr::Pipe(pos, pipe_of(pos, vec![read, call(pos, VALUE)]));
                }
            }
            pipe.commands.extend([command, call(pos, VALUE)]);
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
