//! Options of commands for tokens.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::certs::Roles;
use super::time::time;
use crate::node::Connect;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Creates an access token, and prints it; it cannot be shown again
    Create(CreateTokenArgs),
    /// Lists the access tokens of the cluster
    List(Connect),
    /// Revokes an access token, and ends the requests that are using it
    Revoke(RevokeTokenArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateTokenArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name of the client: letters, digits, `.`, `_` and `-`
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) roles: Roles,
    /// How long the access token is valid, such as `90d` or `12h`
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = time)]
    pub(crate) expires: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct RevokeTokenArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Id of the access token, or the name of a client that has only one access token
    #[arg(value_name = "TOKEN")]
    pub(crate) revoked: String,
}
